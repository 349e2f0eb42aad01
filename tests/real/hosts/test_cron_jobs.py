"""`polity job add` for the ordinary user who has installed the agent, with real cron."""

import json
import re
import shlex

import pytest

from tests.real.hosts.election_guide import install, set_up
from tests.real.hosts.hosts import wait_for
from tests.real.hosts.users_serf import HOME, SERF_ENV, as_ops, start_serf

POLL = "polity job add poller --at '* * * * *' --env TOKEN=s3cret -- ~/bin/poll '100%'"
FAIL = "polity job add failing --at '* * * * *' --shell 'echo no luck >&2; exit 7'"


def ops(host, command):
    done = host.run(as_ops(command))
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_user_replaces_an_election_with_a_job_and_operates_it_without_root(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    for host in site.hosts:
        install(host)
        start_serf(host)
        host.install(
            f"{HOME}/bin/poll", '#!/bin/sh\necho "polled $1 $TOKEN $LEAK"; echo noise >&2\n', mode=0o755
        )
    set_up(site)

    db1.do(as_ops("polity elect poller --lease 5 --wait"))
    code, refusal = ops(db2, POLL)
    assert (code, "db1 holds it through an election" in refusal) == (2, True), refusal
    resign, forget = re.findall(r"`(polity (?:resign|forget) poller)`", refusal)
    db1.do(as_ops(f"{resign} && {forget}"))
    db1.do(as_ops("polity elect vacant --lease 5 && polity recall vacant"))
    assert "it is recorded as an election" in ops(db2, POLL.replace("poller", "vacant"))[1]
    db1.do(as_ops("polity forget vacant"))

    for host in (db1, db2):
        assert "this entry in your crontab starts it" in host.do(as_ops(POLL))
        host.do(as_ops(FAIL))
    assert "--shell '~/bin/PROGRAM'" in ops(db3, POLL.replace("~/bin/poll", "/bin/echo"))[1]
    assert "in the crontab of ops" in db1.run(f"{SERF_ENV} /opt/polity/bin/polity job remove poller").stderr
    stranger = db1.run(f"{SERF_ENV} setpriv --reuid=nobody env HOME=/ /opt/polity/bin/{FAIL}")
    assert "only root and ops" in stranger.stderr

    mail = site.shared / "mail"
    wait_for(lambda: mail.exists() and "no luck" in mail.read_text(), 150, "the mail of the failed run")
    assert "polity: failing exited with status 7; its last output was:\nno luck\n" in mail.read_text()
    wait_for(lambda: "polled 100% s3cret \nnoise" in ops(db3, "polity job logs poller")[1], 60, "the output")
    assert re.search(r"poller .* db1, db2 .*not on this node", db3.do(as_ops("polity job list")))
    roots_list = db1.do(f"{SERF_ENV} POLITY_RPC_USER=ops /opt/polity/bin/polity job list")
    assert re.search("poller .*added by another user", roots_list)
    status = ops(db3, "polity status")[1]
    assert "`polity job logs --failed --at " in status
    assert "`polity job run failing`" in status
    assert "cannot run" not in status
    assert "poller runs at '* * * * *'" in ops(db1, "polity doctor")[1]

    # A yearly job has no scheduled run that could get in the way of a manual one.
    db1.do(as_ops(POLL.replace("poller", "yearly").replace("'* * * * *'", "@yearly")))
    assert ops(db1, "LEAK=1 polity job run yearly") == (
        0,
        "polled 100% s3cret \nnoise\npolity: yearly exited with status 0\n",
    )
    db1.do(as_ops("polity job add slow --at @yearly --shell 'touch started; sleep 600'"))
    interrupt = "polity job run slow & until [ -e started ]; do sleep 0.2; done; kill $!; wait $!"
    assert ops(db1, interrupt)[0] == 143
    assert "was interrupted" in ops(db1, "polity slots slow")[1]

    script = json.loads(db1.do(as_ops("polity export --json")))["script"]
    assert "--user" not in script
    db3.do(as_ops(f"sh -c {shlex.quote(script)}"))
    assert "differently" not in ops(db3, "polity status")[1]

    for host in site.hosts:
        host.do(
            as_ops("polity job remove poller || { sleep 5; polity job remove poller; }")
        )  # it may be running
    assert "poller" not in db1.do(as_ops("crontab -l; polity job list"))
    assert set(re.findall(r"Subject: Cron <.+> .* (\S+)", mail.read_text())) == {"failing"}, mail.read_text()
    assert "remain on this node: failing, slow, yearly" in db1.do(as_ops("polity agent --uninstall"))
