"""Starts and observes groups of hosts that use the samples for containers and instances."""

import json
from concurrent.futures import ThreadPoolExecutor

from tests.real.hosts.hosts import KEY, wait_for
from tests.real.hosts.page import installation

LIMIT_S = 120
PATIENT = "LEAVE_TIMEOUT=80"
"""The default is too short for eight nodes on a loaded machine."""


class Container:
    """Like a container runtime, the unit signals the entry point, and kills what is left when that exits."""

    @staticmethod
    def start(host, *variables, command="sleep infinity"):
        host.install("/etc/serf/node.json", json.dumps({"encrypt_key": KEY}))
        options = " ".join(f"-E {variable}" for variable in variables)
        host.do(
            f"systemd-run -u node -p KillMode=mixed -E 'SERF_JOIN={host.address} 10.0.0.1' {options} "
            f"/usr/share/polity/docs/samples/polity-entrypoint {command}"
        )

    @staticmethod
    def stop(host):
        host.do("systemctl stop node", timeout_s=LIMIT_S)
        assert host.property("node", "Result") == "success"


class Instance:
    @staticmethod
    def start(host, *variables):
        config = {"encrypt_key": KEY, "retry_join": ["10.0.0.1"], "retry_interval": "1s"}
        host.install("/etc/serf/node.json", json.dumps(config))
        host.install("/etc/default/polity", "".join(f"{variable}\n" for variable in variables))
        host.do(installation("Containers and instances"), timeout_s=LIMIT_S)

    @staticmethod
    def stop(host):
        host.do("systemctl start --job-mode=replace-irreversibly shutdown.target", timeout_s=LIMIT_S)
        assert host.property("polity", "Result") == "success"


def at_once(action, hosts):
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(action, hosts))


def ask(host, command):
    return json.loads(host.run(f"polity {command} --json").stdout)


def wait_for_voters(host, voters, spares=()):
    def listed():
        answer = ask(host, "voters")
        names = sorted(voter["node"] for voter in answer.get("voters", ()) if voter["enrolled"])
        return names, answer.get("spares"), answer.get("is_changing")

    wanted = [voter.name for voter in voters], [spare.name for spare in spares], False
    wait_for(lambda: listed() == wanted, LIMIT_S, str(wanted), seen=lambda: str(listed()))


def wait_until_left(observer, hosts):
    def left():
        return {line.split()[0] for line in observer.do("serf members -status left").splitlines()}

    wait_for(lambda: left() == {host.name for host in hosts}, LIMIT_S, "Serf to leave")
