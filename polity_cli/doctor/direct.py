"""Checks which voters answer this node directly, and whether their Serf agents show this node alive."""

import os
from collections.abc import Collection, Iterator, Mapping
from time import monotonic, sleep

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.ballot import ID_BYTES
from polity_cli.consensus.messages import Fetch
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.client import SerfClient
from polity_cli.transport.direct import AgentLink
from polity_cli.transport.directory import ASK_STATUS
from polity_cli.transport.endpoint import Endpoint, tag_name
from polity_cli.wire import codec

_TIMEOUT_S = 2.0
_ASK_AGAIN_S = 0.2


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
    deadline_s = monotonic() + _TIMEOUT_S
    answered = _answers(link, question, endpoints.keys())
    listening = {name for name, endpoint in endpoints.items() if endpoint}
    # An agent that has restarted has another token. The first question makes this node's agent look for it.
    while (silent := listening - answered.keys()) and monotonic() < deadline_s:
        sleep(_ASK_AGAIN_S)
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
    """Whether other Serf agents show this node alive. `seen` has what each of them shows."""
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
            "address of it that the others can reach",
        )


def _answers(link: AgentLink, message: bytes, voters: Collection[str]) -> dict[str, bytes]:
    """The direct answers by node. Waits for all `voters` until the agent gives up on the others."""
    answers: dict[str, bytes] = {}
    given_up: set[str] = set()
    if not voters:
        return answers  # without names, the agent would ask all voters
    number = link.ask(message, sorted(voters))
    deadline_s = monotonic() + _TIMEOUT_S
    while not answers.keys() | given_up >= set(voters) and monotonic() < deadline_s:
        answer = link.next()
        if answer is None:
            sleep(0.01)
        elif answer[0] != number:
            continue
        elif answer[2]:
            answers[answer[1]] = answer[2]
        else:
            given_up.add(answer[1])
    return answers
