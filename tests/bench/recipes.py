"""`scripts/bench recipes`: the samples as shipped, on three hosts with systemd, plug pulled. Needs root.

An outage lasts from the pulled plug until a client gets an answer at the floating address, or until the
service of role.conf or of a group runs on another host.
"""

import random
import sys
import time
from contextlib import closing
from statistics import median

from tests.bench.keepalived import keepalived
from tests.real.hosts import fake_watchdog, floating, machine
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import SAMPLES, Site
from tests.real.netns.outages import POWER_CUT

_ADDRESS_AIM_S = 3.0
_SERVICE_AIM_S = 3.5
_FENCED_AIM_S = 15.0
_CONNECT_S = 0.02
_POLL_S = 0.005
_LIMIT_S = 60
_WEB = "[Service]\nExecStart=/usr/local/bin/run-web\n[Install]\nWantedBy=multi-user.target\n"


def measure_recipes(report, rounds):
    if reason := machine.obstacle() or floating.obstacle():
        sys.exit(f"not here: {reason}")
    with Site(3) as site, closing(floating.Witness(site)) as witness:
        set_up(site)
        floating.install(site)
        times = _outages(site, "address", lambda: floating.answering(site, _CONNECT_S), rounds)
        _add(report, "a client reaches the address", times, _ADDRESS_AIM_S)
        report.at_most("hosts that had the address at once", max(witness.counts()), 1, "")
        on_all(site, "polity service remove address")
        with keepalived() as other:
            theirs_s = median(other.outage_s(POWER_CUT) for _ in range(rounds))
        report.at_most(
            "--ip, to keepalived", median(times) / theirs_s, 1, "x", f"keepalived: {theirs_s:.2f} s"
        )
        _measure_group(report, site, rounds)

        for host in site.hosts:
            host.install("/usr/local/bin/run-web", "#!/bin/sh\nexec sleep infinity\n", mode=0o755)
            host.install("/usr/local/bin/check-web", "#!/bin/sh\n", mode=0o755)
            host.install("/etc/systemd/system/web.service", _WEB)
            host.install("/etc/systemd/system/web.service.d/role.conf", (SAMPLES / "role.conf").read_text())
        on_all(site, "systemctl enable --now web")

        def running():
            return next((host.name for host in site.hosts if host.runs("web.service", "sleep infinity")), "")

        _add(report, "the service of role.conf runs", _outages(site, "web", running, rounds), _SERVICE_AIM_S)


def _measure_group(report, site, rounds):
    """A pulled plug needs no reset, so a device that resets nothing gives the same time as a real one."""
    for host in site.hosts:
        fake_watchdog.install(host)
        host.install(
            "/etc/systemd/system/var-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/var/data\nType=tmpfs\n"
        )
        host.install("/etc/systemd/system/shop.service", "[Service]\nExecStart=sleep infinity\n")
    began_s = time.monotonic()
    site["db1"].do("systemctl start var-data.mount shop; systemctl stop shop var-data.mount")
    own_s = time.monotonic() - began_s
    on_all(site, "polity service add var-data.mount shop --ip 10.0.0.110/24 --fence watchdog")

    def running():
        return next((host.name for host in site.hosts if host.runs("shop.service", "sleep infinity")), "")

    _add(report, "a group with --fence watchdog runs", _outages(site, "shop", running, rounds), _FENCED_AIM_S)
    times = []
    for _ in range(3 * rounds):
        holder = floating.steady_holder(site, "shop")
        target = site.hosts[holder.number % 3]
        time.sleep(1)
        began_s = time.monotonic()
        holder.do(f"polity transfer shop --to {target.name}")
        while running() != target.name:
            assert time.monotonic() - began_s < _LIMIT_S, "the group has not moved"
            time.sleep(_POLL_S)
        times.append(time.monotonic() - began_s - own_s)
    detail = f"median {median(times):.2f} s; systemd alone needs {own_s:.2f} s"
    report.at_most("a transfer of that group, beyond its own times, longest", max(times), 1.0, "s", detail)
    on_all(site, "polity service remove shop")


def _outages(site, role, serving, rounds):
    """Seconds from each pulled plug until `serving` returns the name of another host."""
    times = []
    for _ in range(rounds):
        holder = floating.steady_holder(site, role)
        wait_for(lambda: serving() == holder.name, _LIMIT_S, f"{holder.name} to serve")  # noqa: B023
        time.sleep(random.uniform(2, 3))  # at any moment between two renewals of the lease
        began_s = time.monotonic()
        site.pull_plug(holder)
        while serving() in ("", holder.name):
            assert time.monotonic() - began_s < _LIMIT_S, f"no host took {role} from {holder.name}"
            time.sleep(_POLL_S)
        times.append(time.monotonic() - began_s)
        print(f"    {role}: {times[-1]:.2f} s", file=sys.stderr)
        site.plug_in(holder)
    return times


def _add(report, what, times, aim_s):
    detail = f"median {median(times):.2f} s"
    report.at_most(f"pulled plug: {what}, longest of {len(times)}", max(times), aim_s, "s", detail)
