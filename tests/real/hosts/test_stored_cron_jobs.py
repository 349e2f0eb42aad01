"""A job that a release has added to a user's crontab keeps its entry, its definition and its output."""

import pytest

from tests.real.hosts.election_guide import install
from tests.real.hosts.hosts import wait_for
from tests.real.hosts.users_serf import HOME, SERF_ENV, as_ops, start_serf
from tests.support.releases import LATEST, RELEASES, V0_14_0, exported

OLDER = RELEASES[RELEASES.index(V0_14_0) : -1]
VERSIONS = [*(pytest.param(commit, marks=pytest.mark.release) for commit in OLDER), LATEST]
POLITY = "/opt/polity/bin/polity"
ADD = "polity job add poller --at '* * * * *' --env WORD='a b' -- ~/bin/poll '100%'"
OTHER_LINES = "MAILTO=ops\n0 1 29 2 * tidy\n"


@pytest.mark.slow
@pytest.mark.parametrize("commit", VERSIONS)
def test_a_job_in_a_crontab_keeps_its_entry_definition_and_output(site_of, commit):
    site = site_of(1)
    (host,) = site.hosts

    def ops(line):
        return host.do(as_ops(line), timeout_s=120)

    install(host)
    host.do("systemctl kill --signal STOP cron")  # a scheduled run would get in the way of a manual one
    start_serf(host)
    host.install(f"{HOME}/bin/poll", '#!/bin/sh\necho "$1 $WORD $(cat ~/version)" | tee ~/ran\n', mode=0o755)
    ops(f"printf '{OTHER_LINES}' | crontab -; echo old >version")
    host.do(f"sed -i '1a import sys; sys.path.insert(0, \"{exported(commit, site.shared)}\")' {POLITY}")
    ops(f"{SERF_ENV} polity agent --install; polity found --expect 1 --wait")
    ops(f"{ADD}; polity job run poller")
    crontab = ops("crontab -l")

    host.do(f"sed -i 2d {POLITY}")
    ops(f"{SERF_ENV} polity agent --install; polity elect up --wait; echo new >version")
    assert ops("crontab -l") == crontab
    assert "100% a b old" in ops("polity job logs poller")
    assert "100% a b new" in ops("polity job run poller")

    ops("echo scheduled >version")
    host.do("systemctl kill --signal CONT cron")
    wait_for(lambda: "scheduled" in host.read(f"{HOME}/ran"), 150, "cron to run the job")
    host.do("systemctl kill --kill-whom main --signal STOP cron")
    wait_for(
        lambda: "100% a b scheduled" in host.run(as_ops("polity job logs poller")).stdout, 30, "its output"
    )
    ops(ADD)
    assert ops("crontab -l").count("poller") == 1
    ops("polity job remove poller")
    assert ops("crontab -l | grep -v agent") == OTHER_LINES
