"""The README's `polity agent --detach` lines, for an ordinary user, with real cron, ssh and systemd."""

import os
import re
import shlex
import time

import pytest

from tests.hosts.hosts import on_all, wait_for
from tests.hosts.machine import ROOT, SAMPLES
from tests.hosts.users_serf import HOME, add_user, as_ops
from tests.support.needs import demand

pytestmark = pytest.mark.slow
README = (ROOT / "README.md").read_text()
DETACH = re.search(r"\$ (polity agent .*?) +#", README)[1]
CRONTAB = re.search(r"```crontab\n(.*?)```", README, re.DOTALL)[1]


def install(host):
    add_user(host)
    host.do(as_ops("mkdir -p .local/bin; ln -s /opt/polity/bin/polity .local/bin/"))


def start_serf(host):
    host.do(as_ops(f"setsid -f serf agent -bind {host.address} -retry-join 10.0.0.1 >serf.log 2>&1"))
    wait_for(lambda: host.run("serf members").returncode == 0, 30, f"Serf on {host.name}")


def agents(host):
    """Leave out an agent's children, which have its command line until they execute their program."""
    return host.run("pgrep --parent 1 -f 'polit[y] agent'").stdout.split()


def kill_agent(host):
    (pid,) = agents(host)
    host.do(f"kill -KILL {pid}")
    wait_for(lambda: pid not in agents(host), 30, "the agent to exit")


@pytest.mark.release
@pytest.mark.timeout(600)
def test_the_readmes_crontab_runs_the_job_on_one_node_and_replaces_killed_agents(site_of):
    site = site_of(3)
    reports = site.shared / "reports"
    for host in site.hosts:
        install(host)
        start_serf(host)
        host.do("rm -f /usr/sbin/sendmail /usr/local/bin/polity; chmod 777 /run/shared")
        host.install("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/run/shared/mail\n", mode=0o755)
        host.install(f"{HOME}/bin/send-report", "#!/bin/sh\nhostname >>/run/shared/reports\n", mode=0o755)
    on_all(site, as_ops(DETACH))
    site.hosts[0].do(as_ops("polity elect primary --wait --timeout 50"))
    on_all(site, as_ops(f"printf %s {shlex.quote(CRONTAB)} | crontab -"))
    on_all(site, "systemctl start cron")

    def nodes_of_next_run():
        wait_for(reports.exists, 150, "a report")
        wait_for(lambda: 25 < time.time() % 60 < 50, 90, "the other nodes' elections to end")
        nodes = reports.read_text().split()
        reports.unlink()
        return nodes

    (winner,) = nodes_of_next_run()
    assert not (site.shared / "mail").exists(), (site.shared / "mail").read_text()
    for host in site.hosts:
        kill_agent(host)
    assert nodes_of_next_run() == [winner]
    assert [len(agents(host)) for host in site.hosts] == [1, 1, 1]
    assert "2 roles are held" in site.hosts[0].do(as_ops("polity status"))


def test_the_command_returns_over_ssh_and_the_agent_outlives_the_session(site_of):
    demand(None if os.path.exists("/usr/sbin/sshd") else "openssh-server is not installed")
    (host,) = site_of(1).hosts
    install(host)
    host.do(
        as_ops("mkdir .ssh; ssh-keygen -qt ed25519 -N '' -f .ssh/key; cp .ssh/key.pub .ssh/authorized_keys")
    )
    host.do("usermod -p '*' ops; mkdir -p /run/sshd; ssh-keygen -qt ed25519 -N '' -f /run/host_key")
    host.do("systemd-run /usr/sbin/sshd -D -f /dev/null -h /run/host_key -o ListenAddress=127.0.0.1")
    ssh = "ssh -qF /dev/null -i .ssh/key -o BatchMode=yes -o StrictHostKeyChecking=accept-new"
    wait_for(lambda: host.run(as_ops(f"{ssh} 127.0.0.1 true")).returncode == 0, 30, "sshd")
    for terminal in "-T", "-tt":
        assert host.do(as_ops(f"{ssh} {terminal} 127.0.0.1 .local/bin/{DETACH}")) == ""
        (pid,) = agents(host)
        assert f"process {pid} (user ops), and logs to" in host.run(as_ops("polity doctor")).stdout
        kill_agent(host)


def test_an_enabled_unit_or_another_users_agent_counts_as_running(site_of):
    (host,) = site_of(1).hosts
    install(host)
    host.install("/etc/systemd/system/voter.service", (SAMPLES / "polity.service").read_text())
    host.do("systemctl enable voter")
    assert (host.do(as_ops(DETACH)), host.do(DETACH), agents(host)) == ("", "", [])
    assert "although voter.service is enabled" in host.run(as_ops("polity doctor")).stdout

    host.do("systemctl disable voter")
    for first, second in (DETACH, as_ops(DETACH)), (as_ops(DETACH), DETACH):
        host.do(first)
        running = agents(host)
        assert (host.do(second), agents(host)) == ("", running)
        kill_agent(host)
