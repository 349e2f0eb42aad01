"""Hosts that reboot when they are told to, and what the tests of rolling reboots share."""

import json
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import Any

from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.page import installation

# systemd stops all units as at a real reboot. `Power` does the rest.
_TARGET = "[Unit]\nDefaultDependencies=no\nAllowIsolate=yes\nRequires=shutdown.target down.service\n"
_DOWN = """[Unit]
DefaultDependencies=no
After=shutdown.target
[Service]
Type=oneshot
ExecStart=touch /run/shared/%H.down
"""
NOTE = "/var/lib/polity-reboot.json"


@contextmanager
def meanwhile(step: Callable[[], object], every_s: float) -> Iterator[None]:
    """Repeats a step in a thread while the block runs."""
    is_over = Event()

    def repeat() -> None:
        while not is_over.wait(every_s):
            step()

    with ThreadPoolExecutor() as pool:
        repeating = pool.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
            repeating.result()


class Power:
    """Boots each host that has shut down. `rebooted` has their names, each once it is up again.

    `most_down` is the highest number of hosts that were down at once.
    """

    def __init__(self, site: Site) -> None:
        self.rebooted: list[str] = []
        self.most_down = 0
        self._site = site
        for host in site.hosts:
            host.install("/etc/systemd/system/reboot.target", _TARGET)
            host.install("/etc/systemd/system/down.service", _DOWN)
        on_all(site, "systemctl daemon-reload")

    def cycle(self) -> None:
        for host in self._site.hosts:
            if (flag := self._site.shared / f"{host.name}.down").exists():
                self._site.pull_plug(host)
                flag.unlink()
                self._site.plug_in(host)
                self.most_down = max(self.most_down, 1 + len(list(self._site.shared.glob("*.down"))))
                self.rebooted.append(host.name)


@contextmanager
def powered(site: Site) -> Iterator[Power]:
    power = Power(site)
    with meanwhile(power.cycle, 0.1):
        yield power


def install(site: Site) -> None:
    """Follows the manual."""
    on_all(site, installation("Rolling reboot"))


def work(host: Host) -> dict[str, Any]:
    return json.loads(host.run("polity status --json").stdout).get("work") or {}


def drained(host: Host) -> dict[str, str]:
    return {it["name"]: it["reason"] for it in work(host)["drained"]}


def logs(site: Site) -> str:
    return "\n".join(f"{host.name}:\n{host.log()[-1500:]}" for host in site.hosts)


def wait_until_said(site: Site, words: str, host: Host) -> None:
    """`words` is a regular expression."""
    wait_for(
        lambda: re.search(words, host.log()), 90, f"{host.name} to say {words!r}", seen=lambda: logs(site)
    )


def wait_until_done(site: Site, power: Power, names: list[str]) -> None:
    """Waits until just these hosts have rebooted, and no host takes part in a reboot any more."""
    started_s = time.monotonic()
    wait_for(lambda: len(power.rebooted) >= len(names), 240, "the reboots", seen=lambda: logs(site))
    wait_for(
        lambda: all(it.is_on and not it.read(NOTE) for it in site.hosts),
        90,
        "the end",
        seen=lambda: logs(site),
    )
    print(f"{power.rebooted} took {time.monotonic() - started_s:.0f} s")
    assert sorted(power.rebooted) == names
    assert site["db1"].run("polity who reboot").returncode == 4, "the seat is vacant"
    power.rebooted.clear()
