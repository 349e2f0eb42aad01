"""Checks which voters answer this node directly, and whether their Serf agents show this node alive."""

import os
from collections.abc import Collection, Iterator, Mapping
from time import sleep

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.ballot import ID_BYTES
from polity_cli.consensus.messages import Fetch
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.client import SerfClient
from polity_cli.system.clock import Deadline
from polity_cli.transport.direct import AgentLink
from polity_cli.transport.directory import ASK_STATUS
from polity_cli.transport.endpoint import Endpoint, tag_name
from polity_cli.wire import codec

_TIMEOUT_S = 2.0
_RETRY_S = 0.2


def check_direct(settings: Settings, serf: SerfClient, node: str) -> Iterator[Finding]:
    """Ask all voters through the agent of this node."""
    try:
        link = AgentLink(file_of(settings.state_dir, settings.namespace, node, "socket"))
    except PermissionError:
        yield Finding("direct", OK, "this user may not use the agent's socket, so messages travel by Serf")
        return
    except OSError:
        yield Finding("direct", OK, "no agent passes messages on here, so they travel by Serf")
        return
    tag = tag_name(settings.namespace)
    endpoints = {
        member.name: Endpoint.of(member.tags.get(tag, ""))
        for member in serf.members()
        if member.status == "alive" and settings.namespace in member.tags
    }
    question = codec.encode(Fetch(os.urandom(ID_BYTES), b"", 0))
    deadline = Deadline(_TIMEOUT_S)
    answered = _answers(link, question, endpoints.keys())
    listening = {name for name, endpoint in endpoints.items() if endpoint}
    # A restarted agent has a new token. The first query makes this node's agent reread the token, so retry.
    while (silent := listening - answered.keys()) and deadline.left_s():
        sleep(_RETRY_S)
        answered |= _answers(link, question, silent)
    seen = _answers(link, ASK_STATUS + node.encode(), answered.keys() - {node})
    link.close()
    yield from _check_status(node, seen)
    closed = {name: endpoint for name, endpoint in endpoints.items() if endpoint and name not in answered}
    by_serf = [name for name in endpoints if name not in answered and name not in closed]
    text = f"{', '.join(sorted(answered)) or 'no voter'} can be reached directly"
    if by_serf:
        text += f"; {', '.join(sorted(by_serf))} only by Serf, because no agent listens there"
    if not closed:
        yield Finding("direct", OK, text)
        return
    ports = sorted({str(endpoint.port) for endpoint in closed.values()})
    yield Finding(
        "direct",
        WARN,
        f"{text}; {', '.join(sorted(closed))} only by Serf, which takes longer, because no agent "
        "answers there",
        f"check that `polity agent` runs there, and open TCP port {' and '.join(ports)} between the voters. "
        "Agents try a closed port again after a minute",
    )


def _check_status(node: str, seen: Mapping[str, bytes]) -> Iterator[Finding]:
    """Whether other Serf agents show this node alive. `seen` has the status that each one reports."""
    shown = {name: answer.decode(errors="replace") for name, answer in sorted(seen.items())}
    others = {name: status for name, status in shown.items() if not status.startswith("alive")}
    if others:
        yield Finding(
            "status",
            WARN,
            f"other nodes do not see {node} alive, so their queries may not reach it: "
            + ", ".join(f"{name} shows it {status}" for name, status in others.items()),
            "if the node has just returned, perhaps with another address, they accept it within two minutes. "
            "Otherwise open port 7946, TCP and UDP, of this node, and check that `serf members` shows an "
            "address for this node that the others can reach",
        )


def _answers(link: AgentLink, message: bytes, voters: Collection[str]) -> dict[str, bytes]:
    """The direct answers by node. Waits until each of `voters` has answered or the agent gives up on it."""
    answers: dict[str, bytes] = {}
    given_up: set[str] = set()
    if not voters:
        return answers  # without names, the agent would ask all voters
    number = link.ask(message, sorted(voters))
    deadline = Deadline(_TIMEOUT_S)
    while not answers.keys() | given_up >= set(voters) and deadline.left_s():
        answer = link.next()
        if answer is None:
            sleep(0.01)
            continue
        request, node, payload = answer
        if request != number:
            continue
        if payload:
            answers[node] = payload
        else:
            given_up.add(node)
    return answers
