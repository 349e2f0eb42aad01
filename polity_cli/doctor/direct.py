"""Checks which voters this node can reach directly, and whether Serf can carry the remaining traffic.

The voters that answer also report whether their Serf agents consider this node alive.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from math import ceil

from polity_cli.core.client.local import find_agent
from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.settings import Settings, namespace_option
from polity_cli.core.consensus import lease_list
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import Fetch
from polity_cli.core.transport.agent_link import NOTICE, AgentLink, ask_and_listen
from polity_cli.core.transport.agent_lock import why_not_serving
from polity_cli.core.transport.endpoint import Endpoint, tag_name
from polity_cli.core.transport.exchange.connection import PEER_ERRORS, connect_to_peer
from polity_cli.core.transport.exchange.directory import ASK_STATUS
from polity_cli.core.transport.exchange.tls import client_context
from polity_cli.core.transport.port import ANSWER_S, GOSSIP_TICK_S
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.wire import codec
from polity_cli.doctor.agent_process import where_agent_logs
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.doctor.node import has_handler, own_ledger
from polity_cli.errors import LedgerError
from polity_cli.roles.run.spec import Bounds
from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.process import ALL_ADDRESSES, bound_host
from polity_cli.serf.types import Member
from polity_cli.system.clock import Deadline, random_bytes, sleep
from polity_cli.system.waits import waiting_for

_SERF_QUERIES_PER_S = 20
"""Each Serf agent gossips 15 packets a second, of 5 queries each, and sends every query 4 times."""


def check_direct(settings: Settings, serf: SerfClient, node: str) -> Iterator[Finding]:
    """Ask all voters through the agent of this node, and connect to that agent's port."""
    tag, members = tag_name(settings.namespace), serf.members()
    try:
        link = AgentLink(find_agent(serf, settings.state_dir, settings.namespace, node))
    except OSError as error:
        yield _unreachable_agent_finding(settings, serf, node, error)
        yield from _check_leases(settings, node, members, {node})
        return
    endpoints = {
        member.name: Endpoint.of(member.tags.get(tag, ""))
        for member in members
        if member.status == MemberStatus.ALIVE and settings.namespace in member.tags
    }
    listening = {name for name, endpoint in endpoints.items() if endpoint}
    question = codec.encode(Fetch(random_bytes(ID_BYTES), b"", 0))
    with closing(link):
        deadline = Deadline(ANSWER_S)
        answered = _ask_directly(link, question, endpoints.keys())
        # A restarted agent has a new token. The first query makes this node's agent reread it, so retry.
        while (silent := listening - answered.keys()) and deadline.left_s():
            sleep(GOSSIP_TICK_S)
            answered |= _ask_directly(link, question, silent)
        seen = _ask_directly(link, ASK_STATUS + node.encode(), answered.keys() - {node})
    yield from _check_status(node, seen)
    parts = [f"{', '.join(sorted(answered)) or 'no voter'} can be reached directly"]
    advice = []
    if by_serf := endpoints.keys() - answered.keys() - listening:
        parts.append(
            f"{', '.join(sorted(by_serf))} only through Serf, because `polity agent` is not listening there"
        )
    if closed := {
        name: endpoint for name, endpoint in endpoints.items() if endpoint and name not in answered
    }:
        ports = " and ".join(sorted({str(endpoint.port) for endpoint in closed.values()}))
        parts.append(
            f"{', '.join(sorted(closed))} only through Serf, which is slower, because `polity agent` does "
            "not answer there"
        )
        advice.append(f"check that `polity agent` runs there, and open TCP port {ports} between the voters")
    if problem := _own_port_problem(serf, settings.rpc_addr, node, tag):
        parts.append(f"other nodes reach {node} only through Serf, because {problem}")
        advice.append(
            f"check the firewall of {node}, and `listen` in the [direct] table; for errors, "
            f"see {where_agent_logs(settings)}"
        )
    yield Finding("direct", WARN if advice else OK, "; ".join(parts), "; ".join(advice))
    yield from _check_leases(settings, node, members, closed)


def _check_leases(
    settings: Settings, node: str, members: Collection[Member], unreached: Collection[str]
) -> Iterator[Finding]:
    """Warn if more lease renewals go through Serf than it can handle.

    `unreached` lists the nodes whose `polity agent` did not answer.
    """
    leases = []
    if ledger := own_ledger(settings, node):
        with closing(ledger), suppress(LedgerError):
            leases = lease_list.of_work(ledger.running_leases())
    alive = [member for member in members if member.status == MemberStatus.ALIVE]
    linked = {member.name for member in alive if tag_name(settings.namespace) in member.tags} - {*unreached}
    voters = {member.name for member in alive if member.tags.get(settings.namespace) == VOTER_TAG}
    if 2 * len(voters & linked) > len(voters):
        leases = [lease for lease in leases if lease.node not in linked]
    if (needed := sum(_queries_per_s(lease.left_ms) for lease in leases)) > _SERF_QUERIES_PER_S:
        yield Finding(
            "leases",
            WARN,
            f"without direct connections, renewing {len(leases)} leases takes about {needed:.0f} queries "
            f"per second. Serf can handle {_SERF_QUERIES_PER_S} for the whole cluster, so healthy services "
            "and jobs may be stopped",
            "run `polity agent` on the voters and the holders, and open its TCP port between them; or use a "
            "longer --lease",
        )


def _queries_per_s(left_ms: int) -> float:
    """Return the rate of Serf queries that one lease needs.

    A holder sends two queries per quarter of its lease, or per default `--check` interval if that is shorter.
    """
    return 2 / min(max(ceil(left_ms / 1000) / 4, 2 * GOSSIP_TICK_S), Bounds().check_s)


def _unreachable_agent_finding(settings: Settings, serf: SerfClient, node: str, error: OSError) -> Finding:
    """Return the finding for an unreachable `polity agent`.

    It is a warning unless this node is meant to work without direct connections.
    """
    if isinstance(error, PermissionError):
        text = "this user cannot connect to `polity agent`, so messages go through Serf"
        return Finding(
            "direct",
            WARN,
            text,
            "check that `polity agent` runs in this network namespace, and restart it after an upgrade",
        )
    if settings.direct is not None and not settings.direct.enabled:
        return Finding(
            "direct", OK, "direct connections are disabled in [direct], so messages go through Serf"
        )
    if cause := why_not_serving(serf, settings.namespace, node):
        text = f"messages go through Serf, and elections in event handlers can fail, because {cause}"
        return Finding("direct", WARN, text, cause.hint)
    tags = me.tags if (me := _member(serf, node)) else {}
    needs_agent = tags.get(settings.namespace) == VOTER_TAG and not has_handler(settings, serf)
    if not needs_agent and tag_name(settings.namespace) not in tags:
        return Finding("direct", OK, "this node does not use `polity agent`, so messages go through Serf")
    start = f"start `polity agent{namespace_option(settings.namespace)}` with its usual user and options"
    if unit := enabled_unit(settings):  # its agent may keep the node's votes in another user's directory
        start = f"run `{unit.systemctl('start')}`"
    return Finding(
        "direct",
        WARN,
        "messages go through Serf, which is slower, because `polity agent` has no socket in "
        f"{settings.state_dir} ({error.strerror})",
        f"{start}; if it is already running, see {where_agent_logs(settings)}",
    )


def _member(serf: SerfClient, node: str) -> Member | None:
    return next((member for member in serf.members() if member.name == node), None)


def _own_port_problem(serf: SerfClient, rpc_addr: str, node: str, tag: str) -> str:
    """Return why other agents cannot connect to this node's agent, or "" if a local test succeeds."""
    deadline = Deadline(ANSWER_S)  # an agent that has just started has yet to set its tag
    while True:
        me = _member(serf, node)
        endpoint = Endpoint.of(me.tags.get(tag, "")) if me else None
        if me is None or endpoint is None:
            problem = f"its `polity agent` has not published a port in the Serf tag {tag}"
        elif any(_accepts(host, endpoint) for host in _own_hosts(rpc_addr, me, endpoint)):
            return ""
        else:
            problem = (
                f"its `polity agent` is not listening at {endpoint.host or me.addr}, TCP port {endpoint.port}"
            )
        if not deadline.left_s():
            return problem
        sleep(GOSSIP_TICK_S)


def _own_hosts(rpc_addr: str, me: Member, endpoint: Endpoint) -> list[str]:
    """Return the addresses at which to try this node's agent.

    Behind NAT, the address that Serf advertises may be unreachable, and the agent listens on Serf's bind
    address.
    """
    if endpoint.host:
        return [endpoint.host]
    bound = bound_host(rpc_addr, me.port)
    return ["127.0.0.1" if bound in ("", *ALL_ADDRESSES) else bound, me.addr]


def _accepts(host: str, endpoint: Endpoint) -> bool:
    """Return whether the agent that has published `endpoint` completes a handshake at `host`."""

    async def connect() -> None:
        async with asyncio.timeout(ANSWER_S):
            (await connect_to_peer(host, endpoint, client_context())).close()

    with suppress(*PEER_ERRORS):
        asyncio.run(connect())
        return True
    return False


def _check_status(node: str, seen: Mapping[str, bytes]) -> Iterator[Finding]:
    """Warn if other Serf agents do not list this node as alive. `seen` has the status that each reports."""
    shown = {name: answer.decode(errors="replace") for name, answer in sorted(seen.items())}
    others = {name: status for name, status in shown.items() if not status.startswith("alive")}
    if others:
        yield Finding(
            "status",
            WARN,
            f"other nodes do not see {node} alive, so their queries may not reach it: "
            + ", ".join(f"{name} shows it {status}" for name, status in others.items()),
            "if this node has just come back or changed its address, wait two minutes. Otherwise open its "
            "port 7946 (TCP and UDP), and check that the other nodes can reach the address that `serf "
            "members` shows for it",
        )


@waiting_for("the other nodes' agents")
def _ask_directly(link: AgentLink, message: bytes, voters: Collection[str]) -> dict[str, bytes]:
    """Return the direct answers by node.

    Waits until each of `voters` has answered or the agent gives up on it. The agent connects to a large
    cluster's nodes one after another, so the wait lasts for as long as answers keep arriving.
    """
    answers: dict[str, bytes] = {}
    awaited = set(voters)
    silence = Deadline(ANSWER_S)

    def left_s() -> float:
        return silence.left_s()

    for number, node, payload in ask_and_listen(link, message, voters, left_s):
        if number == NOTICE:
            continue
        if payload:
            answers[node] = payload
            silence = Deadline(ANSWER_S)
        awaited.discard(node)
        if not awaited:
            break
    return answers
