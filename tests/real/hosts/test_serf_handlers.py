"""Installs the sample handlers as their guide says, for each of its three ways to run Serf.

Serf always has its own RPC address and a token. `tests/project/docs/test_serf_handlers.py` covers odd input.
"""

import json
import re
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.hosts import KEY, wait_for
from tests.real.hosts.machine import ROOT
from tests.real.hosts.users_serf import HOME, RPC_ADDR, SERF_ENV, TOKEN, add_user, as_ops, wait_for_serf
from tests.support.pages import blocks

GUIDE = (ROOT / "docs/guides/handlers.md").read_text()
IN_SAMPLES = f"cd {ROOT}/docs/samples/serf"
TOKEN_RECIPE = f"export {SERF_ENV}\n{blocks('guides/handlers', 'sh')[0]}"
SCRIPTS = {
    "purge-cache": 'echo "$(hostname) $HOME" >>/run/shared/purges',
    "set-backends": 'echo $(cut -d" " -f1 | sort) >>/run/shared/backends',
    "show-version": "echo 2.1",
    "run-deploy": """
        echo "start $1 $(hostname)" >>/run/shared/deployments
        setsid sleep 3600 >/dev/null 2>&1 &
        echo "$(hostname) $!" >>/run/shared/daemons
        while [ -e /run/shared/slow ]; do sleep 0.2; done
        echo "end $1 $(hostname)" >>/run/shared/deployments
    """,
}


def section(heading):
    return GUIDE.partition(f"# {heading}\n")[2].partition("\n##")[0]


def commands(heading):
    """Return the commands that the guide shows under a heading, without their prompts."""
    shown = "".join(re.findall(r"```console\n(.*?)```", section(heading), re.DOTALL))
    return re.findall(r"^[#$>] (.+)", shown, re.MULTILINE)


def inline(start):
    """Return the command in the guide's prose that starts with these words."""
    return re.search(rf"`({re.escape(start)}[^`]*)`", GUIDE)[1]


class SerfAsRoot:
    """Debian's unit runs Serf, which then has no HOME. An ordinary user runs the agent."""

    user = "root"
    home = "/var/root"
    bin = "/usr/local/bin"
    config = "/etc/serf/node.json"
    log = "/var/log/serf-handlers.log"

    def set_up(self, host):
        host.do(as_ops(TOKEN_RECIPE))
        # /root has this machine's files.
        host.do(f"mkdir {self.home}; sed -i '/^root:/s,:/root:,:{self.home}:,' /etc/passwd")
        host.do(f"export HOME={self.home}\n{TOKEN_RECIPE}")

    def install_handlers(self, host):
        host.do("\n".join([IN_SAMPLES, *commands("If Serf runs as root")]))

    def start_serf(self, host):
        host.do("systemctl start serf")

    def stop_serf(self, host):
        host.do("systemctl stop serf")

    def terminate_serf(self, host):
        host.do("systemctl kill --kill-who=main --signal=KILL serf; systemctl stop serf")

    def start_agent(self, host):
        host.do(as_ops("polity agent --vote --expect 3 --detach"))

    def deployment_output(self, host):
        return host.log()


class SerfAsSystemUser(SerfAsRoot):
    """A user without a home directory runs Serf, and root runs the agent."""

    user = "serf"
    home = "/nonexistent"

    def set_up(self, host):
        host.do(f"useradd --system --user-group --home-dir {self.home} --shell /usr/sbin/nologin serf")
        host.do("\n".join([f"export {SERF_ENV}", *commands("If Serf's user has no home directory")]))
        lines = TOKEN_RECIPE[TOKEN_RECIPE.index("cat >>") :].replace('"root"', '"serf"')
        host.do(f"export {SERF_ENV}; dir=/etc/polity\n{lines}")
        drop_in = "[Service]\nUser=serf\nExecStartPre=\n"
        host.install("/etc/systemd/system/serf.service.d/user.conf", drop_in)
        host.do("systemctl daemon-reload")

    def install_handlers(self, host):
        host.do("\n".join(commands("If Serf runs as a system user")))
        super().install_handlers(host)

    def start_agent(self, host):
        host.do("polity agent --vote --expect 3 --detach")

    def deployment_output(self, host):
        return host.read(self.log)


class SerfAsPipxUser(SerfAsRoot):
    """An ordinary user runs both, and has the only installation. Serf's PATH does not include it."""

    user = "ops"
    home = HOME
    bin = f"{HOME}/.local/bin"
    config = f"{HOME}/serf/node.json"
    log = f"{HOME}/serf-handlers.log"

    def set_up(self, host):
        host.do("rm /usr/local/bin/polity")
        host.do(as_ops(f"mkdir serf\n{TOKEN_RECIPE}"))

    def install_handlers(self, host):
        host.do(as_ops("\n".join([IN_SAMPLES, *commands("If Serf runs as the user who ran pipx")])))

    def start_serf(self, host):
        serf = "env -i PATH=/usr/bin setsid serf agent -config-dir serf"
        host.do(as_ops(f"{serf} >>serf.log 2>&1 & echo $! >serf.pid"))

    def stop_serf(self, host):
        host.do(f"{SERF_ENV} serf leave")
        wait_for(lambda: host.run(f"kill -0 $(cat {HOME}/serf.pid)").returncode, 30, "Serf to exit")

    def terminate_serf(self, host):
        host.do(f"kill $(cat {HOME}/serf.pid)")

    def deployment_output(self, host):
        return host.read(self.log)


class Cluster:
    """Three hosts with all handlers, whose scripts record their calls."""

    def __init__(self, site, way):
        self.site = site
        self.way = way
        site.shared.chmod(0o777)
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, site.hosts))
        self.polity(site.hosts[0], "voters --ready --wait --timeout 50")

    def _install(self, host):
        add_user(host)
        host.do(as_ops("mkdir -p .local/bin; ln -s /opt/polity/bin/polity .local/bin/"))
        self.way.set_up(host)
        settings = {
            "bind": host.address,
            "rpc_addr": RPC_ADDR,
            "rpc_auth": TOKEN,
            "encrypt_key": KEY,
            "retry_join": [other.address for other in self.site.hosts if other is not host],
            "retry_interval": "1s",
            "replay_on_join": True,  # each restart then replays all events, instead of only some restarts
        }
        host.install(self.way.config, json.dumps(settings))
        for name, text in SCRIPTS.items():
            host.install(f"{self.way.bin}/{name}", f"#!/bin/sh\n{text}\n", mode=0o755)
        self.way.install_handlers(host)
        self.start(host)

    def start(self, host):
        self.way.start_serf(host)
        wait_for_serf(host)
        self.way.start_agent(host)

    def polity(self, host, words):
        return host.do(as_ops(f"{SERF_ENV} POLITY_CONFIG=/dev/null polity {words}")).strip()

    def serf(self, host, command):
        return host.do(f"{SERF_ENV} {command}")

    def lines(self, name):
        path = self.site.shared / name
        return path.read_text().splitlines() if path.exists() else []

    def deployed(self, step="start"):
        return [line.split()[1] for line in self.lines("deployments") if line.startswith(step)]

    def daemons_running(self):
        """Return for each deployment whether the daemon that it started is running."""
        daemons = map(str.split, self.lines("daemons"))
        return [self.site[name].run(f"kill -0 {pid}").returncode == 0 for name, pid in daemons]

    def wait(self, condition, what, timeout_s=90):
        def seen():
            logs = [f"{host.name}:\n{host.read(self.way.log)}" for host in self.site.hosts if host.is_on]
            return "\n".join([*logs, *self.lines("deployments"), *self.lines("backends")])

        wait_for(condition, timeout_s, what, seen=seen)

    def wait_for_backends(self, hosts, timeout_s=90):
        names = " ".join(host.name for host in hosts)
        self.wait(lambda: self.lines("backends")[-1:] == [names], f"the backends {names}", timeout_s)

    def wait_until_idle(self):
        hosts = [host for host in self.site.hosts if host.is_on]
        busy = "pgrep -f '[o]n-deploy|[r]un deploy'"
        self.wait(lambda: all(host.run(busy).returncode for host in hosts), "all deployments to exit")

    def deploy(self, host, command, release):
        count = len(self.deployed("end"))
        self.serf(host, command)
        self.wait(lambda: self.deployed("end")[count:] == [release], f"the deployment of {release}", 120)

    def start_slow_deployment(self, command):
        """Return the host whose run-deploy is waiting for the file `slow` to be removed."""
        count = len(self.deployed())
        (self.site.shared / "slow").touch()
        self.serf(self.site.hosts[0], command)
        self.wait(lambda: len(self.deployed()) > count, "the deployment to start")
        return self.site[self.lines("deployments")[-1].split()[2]]

    def holder_and_others(self):
        holder = self.site[self.polity(self.site.hosts[0], "who --quiet backends")]
        return holder, [host for host in self.site.hosts if host is not holder]


def event(payload):
    return f"serf event -coalesce=false deploy {shlex.quote(payload)}"


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "way",
    [
        pytest.param(SerfAsRoot(), id="root", marks=pytest.mark.slow),
        pytest.param(SerfAsSystemUser(), id="system user", marks=pytest.mark.release),
        pytest.param(SerfAsPipxUser(), id="pipx user", marks=pytest.mark.release),
    ],
)
def test_the_handlers_work_when_installed_as_the_guide_says(site_of, way):
    site = site_of(3)
    cluster = Cluster(site, way)
    db1, db2, _ = site.hosts
    first, second, rollback = commands("On a user event")

    # One node acts on each event.
    cluster.serf(db1, inline("serf event purge"))
    cluster.wait(lambda: cluster.lines("purges"), "the purge")
    answers = re.findall(r"Response from '(\w+)': (.*)", cluster.serf(db2, inline("serf query -timeout")))
    assert answers == [(cluster.polity(db1, "who --quiet version"), "2.1")]
    assert cluster.lines("purges") == [f"{cluster.polity(db1, 'who --quiet cache')} {way.home}"]
    cluster.wait_for_backends(site.hosts)

    # A deployment outlives its Serf, and the next one waits for it.
    deployer = cluster.start_slow_deployment(first)
    cluster.serf(db2, second)
    way.stop_serf(deployer)
    way.start_serf(deployer)
    cluster.wait(lambda: deployer.read(way.log).count("received 2.1") == 2, "Serf to replay the event")
    assert cluster.lines("deployments") == [f"start 2.1 {deployer.name}"]
    (site.shared / "slow").unlink()
    cluster.wait(lambda: cluster.deployed("end") == ["2.1", "2.2"], "both deployments")

    # An older release is reported, and needs a new ID.
    cluster.wait_until_idle()
    report = re.search(r"`(the later slot .+?)`", GUIDE)[1]
    reports = way.deployment_output(db1).count(report)
    cluster.serf(db1, event("1.9"))
    cluster.serf(db1, first)
    cluster.wait(lambda: way.deployment_output(db1).count(report) >= reports + 2, "both to be reported")
    cluster.deploy(db1, rollback, "2.1")
    cluster.wait_until_idle()
    assert cluster.daemons_running() == [True, True, True]

    # The holder's Serf exits without leaving. Its agent keeps the role at first, so only a retry removes it.
    cluster.wait_for_backends(site.hosts)
    holder, others = cluster.holder_and_others()
    way.terminate_serf(holder)
    cluster.wait_for_backends(others, 240)
    way.start_serf(holder)
    cluster.wait_for_backends(site.hosts)

    # The new holder dies, and returns.
    cluster.wait_until_idle()
    holder, others = cluster.holder_and_others()
    site.pull_plug(holder)
    cluster.wait_for_backends(others, 150)
    cluster.deploy(others[0], event("2.3"), "2.3")
    site.plug_in(holder)
    cluster.start(holder)
    cluster.wait_for_backends(site.hosts)
    cluster.wait(lambda: "received 2.3" in holder.read(way.log), "Serf to replay the events")
    cluster.wait_until_idle()
    assert cluster.deployed() == cluster.deployed("end") == ["2.1", "2.2", "2.1", "2.3"]
    assert re.search(
        rf"2\.2-1 .*{cluster.lines('deployments')[4].split()[2]}", cluster.polity(db1, "slots deploy")
    )


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_deployment_whose_node_dies_runs_again_only_with_a_new_id(site_of):
    site = site_of(3)
    cluster = Cluster(site, SerfAsPipxUser())
    cluster.polity(site.hosts[0], inline("polity run deploy --slot-id").removeprefix("polity "))
    cluster.serf(site.hosts[0], event("1.9"))
    deployer = cluster.start_slow_deployment(event("2.1"))
    site.pull_plug(deployer)
    (site.shared / "slow").unlink()
    survivor = next(host for host in site.hosts if host.is_on)
    cluster.serf(survivor, event("2.1"))
    cluster.deploy(survivor, event("2.1-1 2.1"), "2.1")
    cluster.wait_until_idle()
    assert cluster.deployed() == ["2.1", "2.1"]


@pytest.mark.release
@pytest.mark.timeout(600)
def test_stopping_a_deployments_unit_stops_its_script_but_no_daemon(site_of):
    site = site_of(3)
    cluster = Cluster(site, SerfAsRoot())
    db1, *others = site.hosts
    for host in others:
        host.do("rm /usr/local/bin/run-deploy")  # they leave each release to db1
    cluster.deploy(db1, event("2.1"), "2.1")
    assert cluster.start_slow_deployment(event("2.2")) is db1
    cluster.wait(lambda: cluster.daemons_running() == [True, True], "the second daemon")
    db1.do("systemctl stop 'deploy-*'")
    cluster.wait_until_idle()
    assert db1.run("pgrep -f '[r]un-deploy'").stdout == ""
    assert cluster.daemons_running() == [True, True]  # because of --leave-running
    assert re.search(r"2\.2 .*was interrupted", db1.run("HOME=/var/root polity slots deploy").stdout)


@pytest.mark.slow
def test_a_handler_that_cannot_start_is_reported_where_the_guide_says(site_of):
    (host,) = site_of(1).hosts
    way = SerfAsSystemUser()
    add_user(host)
    way.set_up(host)
    host.install(way.config, json.dumps({"bind": host.address, "rpc_addr": RPC_ADDR, "rpc_auth": TOKEN}))
    SerfAsRoot().install_handlers(host)
    wait_for_serf(host)
    symptom = f"{inline('Error invoking')}.*on-members.*{inline('exit status 2')}"
    wait_for(lambda: re.search(symptom, host.log()), 30, "Serf to report the unwritable log", seen=host.log)

    way.install_handlers(host)
    wait_for_serf(host)
    host.do(f"chmod -x {way.bin}/on-deploy; {SERF_ENV} {event('2.1')}")
    wait_for(lambda: "on-deploy: Permission denied" in host.read(way.log), 30, "the error in the log")


@pytest.mark.slow
def test_the_agents_user_can_use_a_shared_token_after_a_new_login(site_of):
    (host,) = site_of(1).hosts
    way = SerfAsSystemUser()
    add_user(host)
    way.set_up(host)
    host.install(way.config, json.dumps({"bind": host.address, "rpc_addr": RPC_ADDR, "rpc_auth": TOKEN}))
    way.start_serf(host)
    wait_for_serf(host)

    start = as_ops("polity agent --vote --expect 3 --detach")
    assert "log in again" in host.run(start).stderr
    host.do(start.replace("--clear-groups", "--init-groups"))  # as after a new login
    stranger = "setpriv --reuid nobody --regid nogroup --clear-groups"
    assert "Permission denied" in host.run(f"{stranger} cat /etc/polity/token").stderr
