"""Nine services on three hosts with systemd, and the time that their take-over needs.

python -m tests.real.hosts.spreading [ROUNDS [COMMIT]]    # as root; with the supervisors of COMMIT, if given
"""

import sys
import time
from collections import Counter
from statistics import median

from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import Site
from tests.support.releases import exported

ROLES = "web", "mail", "dns", "shop", "cart", "wiki", "git", "chat", "queue"
_UNITS = "/etc/systemd/system"
_SERVICE = """[Service]
ExecStart=sh -c 'echo %N %H $$(date +%%s.%%N) >>/run/shared/starts; exec sleep infinity'
"""


def install(site, roles):
    for host in site.hosts:
        for role in roles:
            host.install(f"{_UNITS}/{role}.service", _SERVICE)


def add(host, roles, options="", source=None):
    """With `source`, the supervisors are of that release."""
    variable = f"PYTHONPATH={source}" if source else ""
    for role in roles:
        if source:
            host.install(
                f"{_UNITS}/polity-service@{role}.service.d/old.conf", f"[Service]\nEnvironment={variable}\n"
            )
        host.do(f"{variable} polity service add {role} --timeout 60 {options}", timeout_s=90)


def starts(site):
    """The role, node and time of each start."""
    path = site.shared / "starts"
    lines = path.read_text().splitlines() if path.exists() else []
    return [(role, node, float(at)) for role, node, at in map(str.split, lines)]


def holders(site, roles):
    return {role: node for role, node, _ in starts(site) if role in roles}


def load(site, roles):
    return Counter(holders(site, roles).values())


def take_over(site, host, roles):
    """Pull the plug of a host. Returns the seconds until each of its services has started elsewhere."""
    before = len(starts(site))
    died_at = time.time()
    site.pull_plug(host)
    wait_for(lambda: host.name not in load(site, roles), 90, "the take-over")
    return [at - died_at for _, _, at in starts(site)[before:]]


def main(rounds=3, commit=None):
    for _ in range(int(rounds)):
        with Site(3) as site:
            set_up(site)
            install(site, ROLES)
            source = commit and exported(commit, site.shared)
            for host in site.hosts:
                add(host, ROLES, "--lease 3", source)
            on_all(site, "sleep 3")
            assert load(site, ROLES) == {"db1": 9}
            outages_s = take_over(site, site["db1"], ROLES)
            times = f"median {median(outages_s):.2f} s, longest {max(outages_s):.2f} s"
            print(f"--lease 3: {times}; {dict(load(site, ROLES))}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
