"""Runs the quick tests as an ordinary user, on a host that runs systemd and belongs to a cluster.

    .venv/bin/python -m tests.real.hosts.developer_machine [PYTEST-ARGUMENT...]

CI runs as root on a machine without systemd or polity, so it cannot notice a test that depends on either. The
tests must also leave the machine's cluster alone. This needs root, and is a step of `scripts/release`.
"""

import difflib
import json
import shlex
import subprocess
import sys

from tests.real.hosts.hosts import SERF, set_up
from tests.real.hosts.machine import ROOT, Host, Site, obstacle
from tests.real.hosts.users_serf import add_user, as_ops

_FILES = "/etc/polity /etc/serf /etc/systemd/system /var/lib/serf/keyring"
_UNITS = "serf.service polity.service polity-service@web.service web.service"
# Any local user can control Serf through its RPC port, and a stray request might change nothing visible.
_COUNTER = """
table inet tests {
    counter sent {}
    chain output {
        type filter hook output priority 0
        meta skuid ops ip daddr { 127.0.0.1, 10.0.0.0/24 } tcp dport { 7373, 7374, 7946 } counter name sent
    }
}
"""
_CULPRITS = "/tmp/culprits"
# The counter cannot tell which test it was, but each Python process can.
_TRACER = f"""
import os, sys

def trace(event, arguments):
    if event == "socket.connect" and arguments[1][:2] == ("127.0.0.1", 7373) and os.getuid() == {{uid}}:
        with open("{_CULPRITS}", "a") as log:
            print(os.environ.get("PYTEST_CURRENT_TEST", sys.argv), "has connected to Serf", file=log)

sys.addaudithook(trace)
"""


def add_work(host: Host) -> None:
    """Gives the host settings, a role, a service and a job, under names that the tests also use."""
    host.install("/etc/polity/polity.toml", "[roles.primary]\npriority = 7\n")
    host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
    host.do("systemctl daemon-reload; systemctl start web; polity agent --reload; polity elect primary")
    host.do("polity service add web --lease 10m")  # the tests keep the processor busy
    host.do("polity job add backup --at '0 3 29 2 *' -- true")


def give_checkout_to_user(host: Host) -> None:
    """Lets ops write to the checkout. The changes stay in the host's memory."""
    root = shlex.quote(str(ROOT))
    host.do("mkdir /run/checkout /run/checkout/new /run/checkout/work")
    layers = f"lowerdir={root},upperdir=/run/checkout/new,workdir=/run/checkout/work"
    host.do(f"mount -t overlay overlay -o {layers} {root}")
    # A new owner copies a file to the upper layer, so only the caches get one, besides the directories.
    owned = r"\( -type d -o -path '*/.*_cache/*' -o -path '*/.hypothesis/*' \)"
    host.do(f"find {root} {owned} -exec chown ops: {{}} +")
    host.do(as_ops("git config --global safe.directory '*'"))


def behave_like_a_laptop(host: Host) -> None:
    """Undoes what is unusual about a test host: a /tmp that only root can write to, and a fixed load."""
    host.do("chmod 1777 /tmp; umount /proc/loadavg")


def watch_user(host: Host) -> None:
    """Starts to record the user's traffic to the cluster."""
    host.install("/run/counter.nft", _COUNTER)
    host.do("nft --file /run/counter.nft")
    (packages,) = ROOT.glob(".venv/lib/python*/site-packages")
    tracer = _TRACER.format(uid=int(host.do("id -u ops")))
    # Importing a module would need a second descriptor, which some tests do not grant.
    host.install(f"{packages}/trace_connections.pth", f"import sys; exec({tracer!r}, {{}})\n")


def state_of(host: Host) -> list[str]:
    """Describes, line by line, everything about the host's cluster that the tests must not change."""
    (_, counter) = json.loads(host.do("nft --json list counter inet tests sent"))["nftables"]
    roles = json.loads(host.do("polity roles --json"))["roles"]
    members = json.loads(host.do(f"{SERF} members -format json"))["members"]
    return [
        f"{counter['counter']['packets']} packets from ops to the cluster's ports",
        *sorted(set(host.read(_CULPRITS).splitlines())),
        *(f"{role['role']}: {role['holder']} in term {role['term']}" for role in roles),
        *sorted(f"{member['name']} has the tags {member['tags']}" for member in members),
        *host.do(f"systemctl show --property=Id,ActiveState,InvocationID {_UNITS}").splitlines(),
        *host.do(f"find {_FILES} -type f -exec sha256sum {{}} + | sort -k2").splitlines(),
    ]


def main(arguments: list[str]) -> int:
    if reason := obstacle():
        sys.exit(f"cannot start a host: {reason}")
    with Site(3) as site:
        host = site["db1"]
        set_up(site)
        add_work(host)
        add_user(host)
        give_checkout_to_user(host)
        behave_like_a_laptop(host)
        watch_user(host)

        before = state_of(host)
        tests = as_ops(f"LANG=C.UTF-8 exec {shlex.join([str(ROOT / 'scripts/test'), *arguments])}")
        code = subprocess.call([*host.command(), "/bin/sh", "-c", tests], stdin=subprocess.DEVNULL)
        changes = list(difflib.unified_diff(before, state_of(host), "before", "after", lineterm=""))
    if changes:
        sys.exit("\n".join(["the tests have touched the cluster of their machine:", *changes]))
    print("the cluster of the machine is untouched")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
