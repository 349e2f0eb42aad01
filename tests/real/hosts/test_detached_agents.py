"""Hand-written entries for `polity agent --detach`, for an ordinary user, with real cron, ssh and systemd."""

import os
import re
import shlex
import time

import pytest

from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import SAMPLES
from tests.real.hosts.tutorial import steps
from tests.real.hosts.users_serf import HOME, add_user, as_ops
from tests.support import releases
from tests.support.needs import demand
from tests.support.pages import blocks

pytestmark = pytest.mark.slow
DETACH = "polity agent --vote --expect 3 --detach"
CRONTAB = f"""\
@reboot ~/.local/bin/{DETACH}
* * * * * ~/.local/bin/{DETACH}
* * * * * ~/.local/bin/polity elect report --quiet --take-over && ~/bin/send-report
"""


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


def on_terminal(host, command):
    return host.do(as_ops(f"script -qec {shlex.quote(command)} /dev/null </dev/null"))


def install_crontab(host, text):
    host.do(as_ops(f"printf %s {shlex.quote(text)} | crontab -"))
    host.do("systemctl enable --now cron")


def nodes_of_next_run(site):
    """Return the nodes that run the job in the next minute of cron."""
    minute = int(time.time() // 60) + 1
    wait_for(lambda: time.time() > minute * 60 + 10, 90, "the next minute")
    for host in site.hosts:
        wait_for(lambda host=host: host.run("pgrep -f 'elec[t] report|send-repor[t]'").returncode, 45, "cron")
    return (site.shared / f"report-{minute}").read_text().split()


@pytest.mark.release
@pytest.mark.timeout(1200)
def test_the_job_runs_on_one_node_throughout_the_life_of_its_holder(site_of):
    site = site_of(4)
    db1, db2, *_ = site.hosts
    mail = site.shared / "mail"
    job = "#!/bin/sh\nhostname >>/run/shared/report-$(($(date +%s) / 60))\n"
    ready = as_ops("polity voters --ready --wait --timeout 50")
    monitor = as_ops(blocks("guides/elections", "crontab")[1].split(maxsplit=5)[5])
    for host in site.hosts:
        install(host)
        start_serf(host)
        host.do("rm -f /usr/sbin/sendmail /usr/local/bin/polity; chmod 777 /run/shared")
        host.install("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/run/shared/mail\n", mode=0o755)
        host.install(f"{HOME}/bin/send-report", job, mode=0o755)

    # A mistyped start is corrected, and the node then runs the latest release.
    report = on_terminal(db1, f"{DETACH} --rpc-addr 127.0.0.1:7337")
    db1.do(as_ops(re.search(r"address is wrong, run `(.*?)`", report)[1]))
    assert agents(db1) == []
    older = releases.exported(releases.LATEST, site.shared).name
    db1.install(
        "/opt/older",
        f'#!/bin/sh\nPYTHONPATH=/run/shared/{older} exec /opt/polity/bin/polity "$@"\n',
        mode=0o755,
    )
    db1.do(as_ops("ln -sf /opt/older .local/bin/polity"))
    for host in site.hosts:
        assert "Serf answers" in on_terminal(host, DETACH)
    db1.do(as_ops("polity elect report --wait --timeout 50"))
    for host in site.hosts:
        install_crontab(host, CRONTAB)
    assert nodes_of_next_run(site) == ["db1"]

    # The upgrade.
    before = agents(db1)
    db1.do(as_ops("ln -sf /opt/polity/bin/polity .local/bin/polity"))
    db1.do(ready)
    on_terminal(db1, f"polity agent --stop && {DETACH}")
    assert agents(db1) != before
    assert nodes_of_next_run(site) == ["db1"]
    assert db2.do(monitor) == ""
    assert not mail.exists(), mail.read_text()

    # All agents crash.
    for host in site.hosts:
        kill_agent(host)
    assert nodes_of_next_run(site) == ["db1"]
    assert [len(agents(host)) for host in site.hosts] == [1, 1, 1, 1]

    # The reboot. If cron runs meanwhile, the role moves.
    site.pull_plug(db1)
    wait_for(lambda: "db1" in db2.do(monitor), 90, "a warning about the dead node")
    site.plug_in(db1)
    start_serf(db1)
    db1.do("serf join 10.0.0.2")
    db2.do(ready)
    (holder,) = nodes_of_next_run(site)

    # The removal.
    site[holder].do("crontab -u ops -r")
    remove_polity(site[holder])
    site[holder].do(as_ops("rm -r .local"))
    (successor,) = nodes_of_next_run(site)
    assert successor != holder
    assert agents(site[holder]) == []
    assert site[successor].do(monitor) == ""


def remove_polity(host, *, leaves=True):
    """Follow the election guide, and then the last line of the output."""
    ((_, command, _),) = steps("docs/guides/elections.md", "Removing polity from a node")
    output = host.do(as_ops(command if leaves else command.removeprefix("polity leave && ")), timeout_s=120)
    host.do(as_ops(output.splitlines()[-1].split("`")[1]))


def test_removing_polity_from_one_node_and_then_from_all_leaves_no_tags(site_of):
    site = site_of(4)
    db1, db2, *_ = site.hosts
    for host in site.hosts:
        install(host)
        start_serf(host)
        host.do(as_ops(DETACH))
    db1.do(as_ops("polity elect primary --wait --timeout 50"))
    db1.do(as_ops("polity voters --ready --wait --timeout 50"))

    remove_polity(db1)
    wait_for(lambda: "polity" not in db2.do("serf members -name db1"), 30, "db1 to have no tags")
    db2.do(as_ops("polity elect primary"))
    wait_for(lambda: db2.run(as_ops("polity status --strict")).returncode == 0, 30, "no warnings")

    for host in site.hosts[1:]:
        remove_polity(host, leaves=False)
    wait_for(lambda: "polity" not in db2.do("serf members"), 30, "all nodes to have no tags")
    assert not any(agents(host) for host in site.hosts)

    for host in site.hosts:
        host.do(as_ops(f"rm -r .local/state/polity; {DETACH}"))
    assert db1.do(as_ops("polity elect primary --wait --timeout 50")) == "db1 holds primary (term 1)\n"


@pytest.mark.parametrize("variable", ["XDG_STATE_HOME=~/elsewhere", "POLITY_STATE_DIR=~/elsewhere/polity"])
def test_cron_starts_the_agent_at_boot_in_the_directory_that_only_the_shell_has_selected(site_of, variable):
    site = site_of(1)
    (host,) = site.hosts
    install(host)
    assert "cron does not inherit" not in on_terminal(host, f"{variable} {DETACH}")
    install_crontab(host, re.sub(r"(?m)^\*.*\n", "", CRONTAB))
    site.pull_plug(host)
    site.plug_in(host)
    log = f"{HOME}/elsewhere/polity/polity@db1.log"
    wait_for(lambda: host.read(log).count("started in the background") == 2, 60, "cron to start the agent")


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
        output = host.do(as_ops(f"{ssh} {terminal} 127.0.0.1 .local/bin/{DETACH} 2>&1"))
        assert ("started the agent" in output) == (terminal == "-tt")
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
    assert "`sudo systemctl start voter.service`" in on_terminal(host, DETACH)

    host.do("systemctl disable voter")
    for first, second in (DETACH, as_ops(DETACH)), (as_ops(DETACH), DETACH):
        host.do(first)
        running = agents(host)
        assert (host.do(second), agents(host)) == ("", running)
        if first == DETACH:
            assert "belongs to another user" in host.run(as_ops("polity agent --stop")).stderr
        host.do("polity agent --stop")
        assert agents(host) == []
