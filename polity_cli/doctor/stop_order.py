"""Checks that a shutdown keeps Serf and the network running until polity's services have stopped.

A service that is saving its data must keep renewing its lease, or it is killed. systemd stops units in the
reverse of their start order, so polity's units need After= on everything that connects them to the voters.
Serf's unit can be identified by its process. Nothing identifies the unit of a tunnel, so the operator has to.

The check cannot see IPsec without an interface of its own, a tunnel inside a bridge, or a routing daemon.
"""

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from polity_cli.doctor.finding import WARN, Finding
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.errors import Unfit
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.process import process_at
from polity_cli.serf.types import Member
from polity_cli.system import systemd
from polity_cli.system.interfaces import interface_towards, link_kind, own_addresses
from polity_cli.system.systemd import ActiveState, State
from polity_cli.system.unit_files import read

_CHECK_NAME = "shutdown"
_AGENT = "polity.service"
_UNITS = (_AGENT, "polity-service@.service", "polity-job@.service", "polity-job-manual@.service")
"""Ordering only the agent is not enough: systemd ignores the order through a unit that is not running."""
_NETWORK = "network.target"
_DROP_IN = "10-polity-serf.conf"
_DROP_IN_HEADER = "# From polity, so that a shutdown stops Serf and the network only after the services.\n"
_RISK = "so a service that stops slowly can lose its lease and be killed"
_TUNNEL_KINDS = (
    *("wireguard", "tun", "ovpn", "ovpn-dco", "ppp", "xfrm", "vti", "vti6", "vxlan", "geneve"),
    *("gre", "gretap", "ip6gre", "ip6gretap", "ipip", "sit", "ip6tnl"),
)


def missing_drop_ins(rpc_addr: str) -> dict[str, str]:
    """Return the drop-ins, by path, that `init` and `join` must write for the running Serf. Raises Unfit."""
    process = process_at(rpc_addr) if systemd.is_running() else None
    unit = service_of(process) if process else ""
    if not unit:
        return {}
    earlier = _started_before(unit)
    if (unit == SERF_UNIT and _NETWORK in earlier) or _cause_of_cycle(earlier):
        return {}
    # Waiting for a unit that is still starting could block the agent, if that unit waits for this command.
    if earlier[unit]["ActiveState"] != ActiveState.ACTIVE:
        return {}
    text = f"{_DROP_IN_HEADER}[Unit]\nAfter={unit} {_NETWORK}\n"
    paths = [f"{systemd.FOLDER}/{name}.d/{_DROP_IN}" for name in _UNITS]
    return {path: text for path in paths if read(path) != text}


def check_stop_order(rpc_addr: str, me: Member, members: Sequence[Member]) -> Iterator[Finding]:
    """Warn about each dependency that a shutdown may stop too early. Only root can see Serf's unit."""
    # A cluster on loopback, such as the demo, has nothing to do with this machine's units.
    if ip_address(me.addr).is_loopback or (agent := systemd.find_unit(_AGENT)) is None:
        return
    process = process_at(rpc_addr)
    unit = service_of(process) if process else ""
    if not (agent.pid or unit):
        return
    with suppress(Unfit):
        earlier = _started_before(_AGENT)
        if unit:
            yield from _check_serf_unit(unit, earlier)
        elif process and not _has_drop_in("serf", earlier):
            yield Finding(
                _CHECK_NAME,
                WARN,
                f"Serf has no systemd service of its own, and a shutdown may stop it first, {_RISK}",
                "run Serf as serf.service. If it runs in a container, replace NAME with the unit that stops "
                f"the container, and run {_drop_in_command(_AGENT, 'serf')}",
            )
        for tunnel in _tunnels(me, members):
            if not (_has_drop_in(tunnel, earlier) or _is_stopped_by_any(tunnel, earlier)):
                yield Finding(
                    _CHECK_NAME,
                    WARN,
                    f"this node uses the tunnel {tunnel}, which a shutdown may stop before polity, {_RISK}",
                    f"replace NAME with the unit that provides {tunnel}, and run "
                    + _drop_in_command(unit if unit in earlier else _AGENT, tunnel),
                )


def _check_serf_unit(unit: str, before_agent: Mapping[str, State]) -> Iterator[Finding]:
    if unit in before_agent and _NETWORK in before_agent:
        return
    what = "the network" if unit in before_agent else f"Serf ({unit})"
    if cause := _cause_of_cycle(_started_before(unit)):
        advice = f"change {unit} so that it does not start after {cause}, and run `polity doctor` again"
    else:
        advice = "run the `polity init` or `polity join` command of this node again, which adds the ordering"
    yield Finding(_CHECK_NAME, WARN, f"a shutdown may stop {what} before polity, {_RISK}", advice)


def service_of(process: Path) -> str:
    """Return the system service of a process; "" if it has none, as in a login session or a container."""
    for line in read(f"{process}/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers in ("", "name=systemd"):
            names = [name for name in path.split("/") if name and not name.endswith(".slice")]
            if names and names[0].endswith(".service"):
                return names[0].removeprefix("_")  # systemd escapes names that the kernel reserves
    return ""


def _started_before(unit: str) -> dict[str, State]:
    """Return a unit, and all units that systemd starts before it. Raises Unfit."""
    return systemd.closure([unit], ["After"], ["ActiveState", "DropInPaths", "ExecStop"])


def _cause_of_cycle(before_serf: Mapping[str, State]) -> str:
    """Return a unit that starts before Serf but not before polity, or "". A cycle could break the boot."""
    return next((name for name in ("multi-user.target", _AGENT) if name in before_serf), "")


def _tunnels(me: Member, members: Sequence[Member]) -> list[str]:
    """Return the tunnels that have this node's address, or its route to another node."""
    interfaces = {own.interface.partition(":")[0] for own in own_addresses() if own.host == me.addr}
    interfaces |= {interface_towards(member.addr) for member in members if member.status != MemberStatus.LEFT}
    return sorted(name for name in interfaces if link_kind(name) in _TUNNEL_KINDS)


def _is_stopped_by_any(tunnel: str, units: Mapping[str, State]) -> bool:
    """Return whether an active unit has the tunnel in its stop command, as in `wg-quick down wg0`."""
    for state in units.values():
        commands = systemd.commands_in(state["ExecStop"])
        if not systemd.is_down(state) and any(tunnel in command.line.split() for command in commands):
            return True
    return False


def _has_drop_in(subject: str, units: Mapping[str, State]) -> bool:
    """Return whether the drop-in of `_drop_in_command` is loaded, and refers to a unit that is running."""
    running = {name for name, state in units.items() if not systemd.is_down(state)}
    for state in units.values():
        for path in systemd.names_in(state["DropInPaths"]):
            if os.path.basename(path) == f"after-{subject}.conf" and running & _read_after_units(path):
                return True
    return False


def _read_after_units(path: str) -> set[str]:
    settings = [line.partition("=") for line in read(path).splitlines()]
    return {name for key, _, value in settings if key.strip() == "After" for name in value.split()}


def _drop_in_command(unit: str, subject: str) -> str:
    folder = f"{systemd.FOLDER}/{unit}.d"
    path = f"{folder}/after-{subject}.conf"
    return (
        f"`mkdir -p {shlex.quote(folder)} && printf '[Unit]\\nAfter=%s\\n' NAME.service >{shlex.quote(path)} "
        "&& systemctl daemon-reload`"
    )
