"""The rolling reboot of samples.md, while real cron runs the README's election on all hosts."""

import re
import shlex
import time
from itertools import pairwise

import pytest

from tests.real.hosts.hosts import SERF, on_all, set_up, wait_for
from tests.real.hosts.machine import ROOT
from tests.real.hosts.users_serf import HOME, add_user, as_ops
from tests.real.samples import reboots
from tests.real.samples.reboot_work import ALL

pytestmark = [pytest.mark.release, pytest.mark.timeout(1500)]
LEASE_S = 90
RECORD_RUN = "#!/bin/sh\necho $(hostname) $(date +%s) >>/run/shared/runs\n"


def runs(site):
    """Return the node and the time of each run of the script."""
    path = site.shared / "runs"
    lines = path.read_text().splitlines() if path.exists() else []
    return [(node, int(at)) for node, at in map(str.split, lines)]


def test_all_nodes_reboot_and_the_election_moves_without_mail(site_of):
    (entry,) = re.findall(rf"^\* .* elect .*--lease {LEASE_S} .*\n", (ROOT / "README.md").read_text(), re.M)
    site = site_of(3)
    set_up(site)
    reboots.install(site)
    for host in site.hosts:
        add_user(host)
        host.do(as_ops("mkdir -p .local/bin; ln -s /opt/polity/bin/polity .local/bin/"))
        host.do("usermod -aG polity ops; rm -f /usr/sbin/sendmail; chmod 777 /run/shared")
        host.install("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/run/shared/mail\n", mode=0o755)
        host.install(f"{HOME}/bin/update-dns", RECORD_RUN, mode=0o755)
    site["db1"].install("/etc/cron.d/control", "* * * * * ops echo cron can send mail\n")
    on_all(site, f"printf %s {shlex.quote(entry)} | crontab -u ops -; systemctl enable --now cron")
    wait_for(lambda: runs(site), 150, "the first run")
    first_holder, first_run_at = runs(site)[0]

    with reboots.powered(site) as power:
        assert site["db2"].do(f"{SERF} query reboot").count("waits for its turn") == 3
        wait_for(lambda: first_holder in power.rebooted, 450, "the holder", seen=lambda: reboots.logs(site))
        assert time.time() >= first_run_at + LEASE_S
        # Each node may win the role before its turn, and then has a lease to wait for.
        wait_for(lambda: len(power.rebooted) == 3, 450, "the others", seen=lambda: reboots.logs(site))
        reboots.wait_until_done(site, power, ALL)
    assert (reboots.drained(site["db1"]), power.most_down) == ({}, 1)

    count = len(runs(site))
    wait_for(lambda: len(runs(site)) > count, 150, "a run after the reboots")
    assert "rolling-reboot" in site["db1"].do("polity log dns")
    for (earlier, earlier_at), (later, later_at) in pairwise(runs(site)):
        assert earlier == later or later_at >= earlier_at + LEASE_S
    mail = (site.shared / "mail").read_text()
    assert set(re.findall(r"Subject: Cron <.+> (.*)", mail)) == {"echo cron can send mail"}, mail
