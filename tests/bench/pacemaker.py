"""`scripts/bench pacemaker` and `crowded`: ten services on three hosts with systemd, under each manager.

Both clusters run in the same seconds, with their defaults and without fencing. All that runs on a host
counts, systemd too. Needs root.
"""

import shutil
import subprocess
import sys
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from statistics import mean

from polity_cli.devcluster.children import Children
from tests.real.hosts import machine
from tests.real.hosts.floating import steady_holder
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import Site
from tests.real.netns.namespace import ENV

_SERVICES = [f"web{number}" for number in range(10)]
_UNIT = "[Service]\nExecStartPre=sh -c 'echo %n >>/run/shared/starts'\nExecStart=sleep infinity\n"
_MOST_MB_A_SERVICE = 20
_LIMIT_S = 120
_SETTLE_S = 5
_COROSYNC = """\
totem {
    version: 2
    cluster_name: bench
}
# Hosts in namespaces may not change the scheduler, their control group or the size of buffers.
system {
    sched_rr: no
    move_to_root_cgroup: no
    allow_knet_handle_fallback: yes
}
quorum {
    provider: corosync_votequorum
}
"""
_START_PACEMAKER = """
mount -t tmpfs tmpfs /dev/shm
cd /lib/systemd/system
cp dbus.socket dbus.service corosync.service pacemaker.service /usr/local/lib/systemd/system/
systemctl daemon-reload
systemctl start dbus pacemaker
"""


def measure_beside_pacemaker(report, seconds, moves):
    with _clusters() as (ours, theirs):
        bare_mb = _memory_mb(ours)
        _add_services(ours, theirs)
        our_share, their_share = _per_cent_of_a_core((ours, theirs), seconds)
        detail = f"% of a core on each host: {our_share:.2f} / {their_share:.2f}"
        report.at_most("ten services: processor, to Pacemaker", our_share / their_share, 3, "x", detail)
        our_mb = _memory_mb(ours)
        detail = f"a whole host: {our_mb:.0f} MB; with Pacemaker {_memory_mb(theirs):.0f} MB"
        each_mb = (our_mb - bare_mb) / len(_SERVICES)
        report.at_most("memory of a service on each host", each_mb, _MOST_MB_A_SERVICE, "MB", detail)
        ours_s = [_move_s(ours, name, f"polity transfer {name} --to") for name in _SERVICES[:moves]]
        theirs_s = [_move_s(theirs, name, f"crm_resource --move -r {name} -N") for name in _SERVICES[:moves]]
        report.ratio("a planned move, to Pacemaker", ours_s, theirs_s, 1)


def measure_crowded_machine(report, seconds, spinners):
    """Count how often a healthy service is stopped while other processes want all cores."""
    with _clusters() as (ours, theirs):
        _add_services(ours, theirs)
        before = {site: _stops(site) for site in (ours, theirs)}
        with closing(Children()) as load:
            for _ in range(spinners):
                argv = ["sh", "-c", "while :; do :; done"]
                load.spawn(argv, env=ENV, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            time.sleep(seconds)
        stops = {site: _stops(site) - count for site, count in before.items()}
        if stops[ours]:
            print(*(host.log() for host in ours.hosts), sep="\n", file=sys.stderr)
    what = f"ten services: stops in {seconds} s beside {spinners} busy processes"
    report.at_most(what, stops[ours], 0, "", f"Pacemaker: {stops[theirs]}")


@contextmanager
def _clusters():
    if reason := machine.obstacle():
        sys.exit(f"not here: {reason}")
    for tool in ("pacemakerd", "corosync", "cibadmin", "dbus-daemon"):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            sys.exit(f"not here: there is no `{tool}`; install pacemaker, pacemaker-cli-utils and dbus")
    with Site(3) as ours, Site(3) as theirs:
        for host in ours.hosts + theirs.hosts:
            for name in _SERVICES:
                host.install(f"/etc/systemd/system/{name}.service", _UNIT)
        nodes = "".join(
            f"node {{\nname: {host.name}\nnodeid: {host.number}\nring0_addr: {host.address}\n}}\n"
            for host in theirs.hosts
        )
        for host in theirs.hosts:
            host.install("/etc/corosync/corosync.conf", f"{_COROSYNC}nodelist {{\n{nodes}}}\n")
        on_all(theirs, _START_PACEMAKER)
        set_up(ours)
        yield ours, theirs


def _add_services(ours, theirs):
    for name in _SERVICES:
        on_all(ours, f"polity service add {name}")
    first = theirs.hosts[0]
    online = "Online: [ db1 db2 db3 ]"
    wait_for(lambda: online in first.run("crm_mon -1").stdout, _LIMIT_S, "Pacemaker", seen=first.log)
    first.do("crm_attribute --name stonith-enabled --update false")
    for name in _SERVICES:
        check = f'<operations><op id="check-{name}" name="monitor" interval="10s"/></operations>'
        resource = f'<primitive id="{name}" class="systemd" type="{name}">{check}</primitive>'
        first.do(f"cibadmin --create --scope resources --xml-text '{resource}'")
        steady_holder(ours, name)
    # Otherwise each move would make Pacemaker move another service back.
    first.do("crm_attribute --type rsc_defaults --name resource-stickiness --update 1; crm_resource --wait")
    wait_for(lambda: _running(ours) == _running(theirs) == len(_SERVICES), _LIMIT_S, "all services")
    time.sleep(_SETTLE_S)


def _hosts_of(site, name):
    return [host for host in site.hosts if host.runs(f"{name}.service", "sleep infinity")]


def _running(site):
    return sum(len(_hosts_of(site, name)) for name in _SERVICES)


def _stops(site):
    return len((site.shared / "starts").read_text().split()) - _running(site)


def _move_s(site, name, command):
    """Seconds from the start of `command`, which takes the target, until the service runs only there."""
    time.sleep(3)  # Pacemaker takes 2 s to notice the end of the last start, and would wait for that
    (holder,) = _hosts_of(site, name)
    target = site.hosts[holder.number % len(site.hosts)]
    began_s = time.monotonic()
    holder.do(f"{command} {target.name} >>/var/log/units 2>&1 &")
    while _hosts_of(site, name) != [target]:
        assert time.monotonic() < began_s + _LIMIT_S, f"{name} has not moved:\n{holder.log()}"
        time.sleep(0.005)
    return time.monotonic() - began_s


def _per_cent_of_a_core(sites, seconds):
    before_s = {site: _processor_s(site) for site in sites}
    time.sleep(seconds)
    return [100 * (_processor_s(site) - before_s[site]) / seconds for site in sites]


def _processor_s(site):
    return mean(_number_in(Path(host.cgroup, "cpu.stat"), "usage_usec") for host in site.hosts) / 1e6


def _memory_mb(site):
    """The anonymous memory of an average host. The pages of files are shared among all hosts here."""
    total_kb = 0
    for host in site.hosts:
        for group in Path(host.cgroup).rglob("cgroup.procs"):
            for pid in group.read_text().split():
                with suppress(OSError, ValueError):  # the process has ended
                    total_kb += _number_in(Path(f"/proc/{pid}/smaps_rollup"), "Pss_Anon:")
    return total_kb / 1024 / len(site.hosts)


def _number_in(path, key):
    words = path.read_text().split()
    return int(words[words.index(key) + 1])
