"""Machines that are shut down, cut off and booted in a random order, while Serf forgets almost at once.

    python -m tests.real.hosts.outages.rejoining SEED [ROUNDS]    # all sizes and ways of joining, as root

Whenever a majority is up and connected, each of its nodes must decide within `LIMIT_S`.
"""

import itertools
import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from tests.real.hosts.hosts import KEY, SERF, install_unit, wait_for
from tests.real.hosts.machine import Site

LIMIT_S = 30
SIZES, WAYS = (3, 5), ("in turn", "at once", "by name")
# Serf looks only every 15 s for nodes to forget. Until then it should not call them either.
_SHORT_MEMORY = {"reconnect_timeout": "1s", "tombstone_timeout": "1s", "reconnect_interval": "1h"}


def set_up(site, way, *options):
    """Bootstraps a cluster of all hosts. Only the first node's address is ever given."""
    install_unit(site)
    (site.shared / "key").write_text(KEY)
    seed = "first.test" if way == "by name" else "10.0.0.1"

    def run(host):
        host.install("/etc/serf/memory.json", json.dumps(_SHORT_MEMORY))
        host.do("echo 10.0.0.1 first.test >>/etc/hosts")
        command = f"init --expect {len(site.hosts)}" if host.number == 1 else f"join {seed}"
        host.do(f"polity {command} --key-file /run/shared/key {' '.join(options)}", timeout_s=150)

    if way == "in turn":
        for host in site.hosts:
            run(host)
    else:
        with ThreadPoolExecutor(len(site.hosts)) as pool:
            list(pool.map(run, reversed(site.hosts)))
    await_decisions(site.hosts, "the set-up")


def await_decisions(hosts, story):
    """Returns the seconds until each of these hosts has been told who holds a role."""
    start_s = time.monotonic()
    for host in hosts:
        while (done := host.run("polity who probe --timeout 3")).returncode not in (0, 4):
            assert time.monotonic() < start_s + LIMIT_S, f"{host.name} after {story}: {done.stderr}"
            time.sleep(0.5)
    return time.monotonic() - start_s


class Outages:
    """`story` lists what has happened so far, and `waits_s` how long each majority took to decide."""

    def __init__(self, site, seed):
        self._site, self._rng = site, random.Random(seed)
        self._cut = set()
        self._elections = itertools.count()
        self.story = [f"seed {seed}"]
        self.waits_s = []

    def round(self):
        """Takes the quorum away, and brings a random majority back. The other hosts stay away."""
        hosts = self._site.hosts
        survivor = self._rng.choice([None, *hosts])
        for host in self._rng.sample(hosts, len(hosts)):
            if host is not survivor and host in self._connected():
                self._do(self._rng.choice([self._shut_down, self._pull_plug, self._cut_off]), host)
        self._await_solitude()
        for host in self._rng.sample(hosts, len(hosts)):
            if not host.is_on:
                self._do(self._boot, host)
            elif host in self._cut:
                self._do(self._reconnect, host)
            if len(self._connected()) > len(hosts) // 2:
                break
        self.waits_s.append(await_decisions(self._connected(), "; ".join(self.story)))
        self._rng.choice(self._connected()).do(f"polity elect role-{next(self._elections)}")

    def _connected(self):
        return [host for host in self._site.hosts if host.is_on and host not in self._cut]

    def _do(self, step, host):
        self.story.append(f"{step.__name__.strip('_')} {host.name}")
        step(host)

    def _shut_down(self, host):
        host.do("systemctl stop polity serf")
        self._site.pull_plug(host)

    def _pull_plug(self, host):
        self._site.pull_plug(host)

    def _cut_off(self, host):
        self._site.cut(host, keep_carrier=self._rng.random() < 0.5)
        self._cut.add(host)

    def _reconnect(self, host):
        self._site.heal(host)
        self._cut.remove(host)

    def _boot(self, host):
        """Serf has made its first calls before the next host starts."""
        self._site.plug_in(host)
        wait_for(lambda: host.run(f"{SERF} members").returncode == 0, 60, f"Serf on {host.name}")
        time.sleep(self._rng.uniform(0, 4))

    def _await_solitude(self):
        def is_everybody_alone():
            running = [host for host in self._site.hosts if host.is_on]
            return all(host.do(f"{SERF} members -status alive").count("\n") == 1 for host in running)

        wait_for(is_everybody_alone, 120, "Serf to give the other nodes up")


def main(seed, rounds=4):
    for size, way in itertools.product(SIZES, WAYS):
        with Site(size) as site:
            set_up(site, way)
            outages = Outages(site, f"{seed} {size} {way}")
            for _ in range(int(rounds)):
                outages.round()
        print(f"{size} machines, joined {way}: {' '.join(f'{s:.1f}' for s in outages.waits_s)} s", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
