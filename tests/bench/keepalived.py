"""keepalived with its defaults, on hosts in network namespaces. Needs Debian's package keepalived."""

import random
import subprocess
import time
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.netns.cluster import NetCluster
from tests.real.netns.namespace import ENV
from tests.real.netns.outages import HOSTS, POWER_CUT

_ADDRESS = "10.77.0.100"
CONFIG = f"""
vrrp_instance web {{
    interface eth0
    virtual_router_id 1
    virtual_ipaddress {{
        {_ADDRESS}
    }}
}}
"""
_POLL_S = 0.01
_LIMIT_S = 30


class Keepalived:
    """`overlaps` counts the outages after which the former master still had the address."""

    def __init__(self, folder, children):
        self.overlaps = 0
        self._folder = folder
        self._children = children
        self._network = NetCluster(len(HOSTS))
        self._network.lay(children)
        self._daemons = {}
        (folder / "keepalived.conf").write_text(CONFIG)
        for name in HOSTS:
            self._start(name)

    def outage_s(self, fault):
        """Seconds from a fault of the master's host until another host has the address."""
        victim = self._wait_for_master()
        began_s = time.monotonic()
        self._network.isolate(victim)
        if fault == POWER_CUT:
            self._children.end(self._daemons[victim])
            self._network.spaces[victim].ip(f"addr del {_ADDRESS}/32 dev eth0")
        while not self._masters() - {victim}:
            assert time.monotonic() - began_s < _LIMIT_S, f"no host took the address from {victim}"
            time.sleep(_POLL_S)
        took_s = time.monotonic() - began_s
        self.overlaps += victim in self._masters()
        self._network.remove_faults()
        if fault == POWER_CUT:
            self._start(victim)
        return took_s

    def _wait_for_master(self):
        def master():
            before = self._masters()
            time.sleep(random.uniform(1, 2))  # at any moment between two advertisements
            return before.pop() if len(before) == 1 and before == self._masters() else None

        return wait_for(master, _LIMIT_S, "one host to have the address")

    def _masters(self):
        routes = {
            name: Path(f"/proc/{space.pid}/net/fib_trie") for name, space in self._network.spaces.items()
        }
        return {name for name, path in routes.items() if _ADDRESS in path.read_text()}

    def _start(self, name):
        argv = [
            "keepalived",
            "--dont-fork",
            "--vrrp",
            "--no-syslog",
            f"--use-file={self._folder}/keepalived.conf",
        ]
        for option in ("pid", "vrrp_pid"):
            path = self._folder / f"{name}.{option}"
            path.unlink(missing_ok=True)
            argv.append(f"--{option}={path}")
        self._daemons[name] = self._children.spawn(
            self._network.spaces[name].command(argv),
            env=ENV,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )


@contextmanager
def keepalived():
    with TemporaryDirectory() as folder, closing(Children()) as children:
        yield Keepalived(Path(folder), children)
