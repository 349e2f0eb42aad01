"""Units for tests of `polity service`, and steps that install and observe them."""

import json
import shlex

from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import Host, Site
from tests.support.shapes import mismatches

UNITS = "/etc/systemd/system"


def install(site: Site, name: str, text: str) -> None:
    for host in site.hosts:
        host.install(shlex.quote(f"{UNITS}/{name}"), text)


def answer(host: Host, words: str) -> dict[str, object]:
    found = json.loads(host.run(f"polity {words} --json").stdout)
    assert not mismatches(found)
    return found


def active(site: Site, unit: str) -> list[Host]:
    return [host for host in site.hosts if host.is_on and host.property(unit, "ActiveState") == "active"]


def running(site: Site, unit: str, *, not_on: Host | None = None) -> Host:
    """Waits until the unit is active on one host, and returns that host."""
    found: list[Host] = []

    def runs() -> bool:
        found[:] = active(site, unit)
        return len(found) == 1 and found != [not_on]

    wait_for(runs, 30, f"{unit} to run on one host", seen=lambda: str([host.name for host in found]))
    return found[0]


def signal_polity(name: str, unit: str) -> str:
    return f"systemctl kill --signal={name} polity-service@{unit}"


SLEEPS = "[Service]\nExecStart=sleep infinity\n"
ONESHOT = "[Service]\nType=oneshot\nRemainAfterExit=yes\n"


def logs(what):
    return f"sh -c 'echo %H {what} >>/run/shared/%N.log'"


def logged(site, name):
    return (site.shared / f"{name}.log").read_text().splitlines()


def is_mounted(host):
    return " /var/data " in host.read("/proc/1/mountinfo")


def wait_for_problem(site, words):
    seen = []

    def is_shown():
        seen.append(site["db3"].run("polity status --all"))
        return words in seen[-1].stdout

    wait_for(is_shown, 60, f"the status to say: {words}", seen=lambda: seen[-1].stdout)
    return seen[-1].returncode


def wait_until_standing_by(host, role):
    wait_for(lambda: host.name in (answer(host, f"who {role}").get("waiting") or ()), 60, "a standby")


def pid(host, unit):
    found = host.property(unit, "MainPID")
    assert found != "0"
    return found
