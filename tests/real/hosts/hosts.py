"""Steps on all hosts of a site that several tests share."""

import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from polity_cli.devcluster import wait_for as _wait_for
from tests.real.hosts.machine import SAMPLES, Host, Site

KEY = "cG9saXR5LCB0ZXN0ZWQuLg=="
SERF = "SERF_RPC_AUTH=$(cat /etc/polity/rpc-token 2>/dev/null) serf"
"""The `serf` command, with the token of `polity init` or `polity join` if the host has one."""


def wait_for(
    predicate: Callable[[], object], timeout_s: float, what: str, *, seen: Callable[[], str] | None = None
) -> None:
    """Like `wait_for` of devcluster, but calls the predicate less often: most of them start processes."""
    next_s = 0.0

    def asked() -> bool:
        nonlocal next_s
        began_s = time.monotonic()
        if began_s < next_s:
            return False
        is_true = bool(predicate())
        ended_s = time.monotonic()
        # A command takes longer than the interval, and would otherwise keep a core busy.
        next_s = max(began_s + 0.25, ended_s + min(ended_s - began_s, 1.0))
        return is_true

    _wait_for(asked, timeout_s, what, seen=seen)


def on_all(site: Site, script: str) -> list[str]:
    """Runs a script on all hosts at once. It must succeed; returns its outputs."""
    with ThreadPoolExecutor(len(site.hosts)) as pool:
        return list(pool.map(lambda host: host.do(script), site.hosts))


def lives_by_heartbeats(host: Host, role: str) -> bool:
    """See `tests/real/cluster/heartbeats.py`."""
    code = (
        "import sys; from tests.real.cluster.heartbeats import *; "
        "sys.exit(not lives_by_heartbeats(*sys.argv[1:]))"
    )
    ledger = f"/var/lib/polity/polity@{host.name}.ledger"
    return host.run(f"/opt/polity/bin/python -c '{code}' {ledger} {role}").returncode == 0


def node_json(host: Host) -> str:
    """The sample, edited for this host as the manual says."""
    node = json.loads((SAMPLES / "serf/node.json").read_text())
    assert (node["node_name"], node["bind"]) == ("db1", "10.0.0.1:7946")
    bind = f"10.0.0.{host.name[2:]}:7946"
    others = sorted({"10.0.0.1:7946", *node["retry_join"]} - {bind})
    node |= {"node_name": host.name, "bind": bind, "encrypt_key": KEY, "retry_join": others}
    return json.dumps(node)


def wait_until_together(site: Site) -> None:
    def together() -> bool:
        return all(
            host.run(f"{SERF} members").stdout.count(" alive ") == len(site.hosts) for host in site.hosts
        )

    wait_for(together, 45, "all to see each other", seen=lambda: "\n".join(host.log() for host in site.hosts))


def install_unit(site: Site) -> None:
    """Installs the agent's unit, which the package would bring."""
    on_all(site, "install -m 644 docs/samples/polity.service /etc/systemd/system/; systemctl daemon-reload")


def set_up(site: Site, *options: str) -> None:
    """Makes the hosts a bootstrapped polity, by `polity init` and `polity join` with these options."""
    install_unit(site)
    first, *others = site.hosts
    words = " ".join(options)
    first.do(f"polity init {words}; cp /var/lib/serf/keyring /run/shared/keyring", timeout_s=90)
    for host in others:
        host.do(f"polity join 10.0.0.1 {words} </run/shared/keyring", timeout_s=90)
