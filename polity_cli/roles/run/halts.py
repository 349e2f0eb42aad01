"""Finds and describes *halts*: roles that a node keeps because a `--keep-on-failure` command did not succeed.

To the voters, such a role is like an elected one: it has no lease to expire, so it stays until someone
releases it. The halt only explains that. It is in the holder's run file, from which the agent reports it, and
it applies for as long as the role stays in the same term. It is then *lifted*, and the agent deletes it.

A run marks its file before the command starts, and removes the mark only after a success. So whatever kills
the run or the machine, the file never asks for a release (`releasing/abandoned_roles.py`).
"""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.explain import gone_word, recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.tenure import HolderKind, Tenure, usable_reason
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.wire.report import MOST_HALTS, Halt, NodeReport
from polity_cli.errors import PolityError, SerfError
from polity_cli.roles.run.run_locks import clear_halt, halt_in, paths
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

WHY_ABANDONED = "polity run was killed, or the machine went down"
_TOPIC = "halts"
"""Asks for `NodeReport.halts` alone, because a fresh report costs the node a write to its disk."""
_ASK_S = 0.5
"""Agents answer within milliseconds, and an explanation is not worth a long delay."""
_CLEAR_EVERY_S = 30.0
"""A lifted halt does no harm for a while, and each check costs one query for each halt."""


def local_halts(state_dir: str, namespace: str, node: str) -> tuple[str, ...]:
    """Return `NodeReport.halts` for this node."""
    found = []
    for path, halt in _halts_by_path(state_dir, namespace, node).items():
        with suppress(OSError):
            found.append((os.stat(path).st_mtime, halt.text))
    return tuple(text for _, text in sorted(found, reverse=True)[:MOST_HALTS])


def _halts_by_path(state_dir: str, namespace: str, node: str) -> dict[str, Halt]:
    halts = {}
    for path in paths(state_dir, namespace, node):
        with suppress(OSError):
            if halt := halt_in(path, WHY_ABANDONED):
                halts[path] = halt
    return halts


def keep_clearing_halts(client: Client, node: str, stop: Stop) -> None:
    """Delete this node's lifted halts until `stop` is set. The agent runs this in a thread."""
    while not stop.wait(_CLEAR_EVERY_S):
        try:
            if _halts_by_path(client.settings.state_dir, client.settings.namespace, node):
                with client.session(stop) as session:
                    clear_lifted_halts(session, client.settings)
        except PolityError as error:
            logger.debug("cannot check which halts have been lifted: %s", error)


def clear_lifted_halts(session: Session, settings: Settings) -> None:
    """Delete this node's halts whose term a quorum shows to be over. Raises PolityError."""
    for path, halt in _halts_by_path(settings.state_dir, settings.namespace, session.node).items():
        if not is_in_force(halt, session.tenure_of(halt.seat)):
            clear_halt(path, halt)


def halt_topics(settings: Settings, node: str) -> dict[str, Topic]:
    """Return the topic through which the agent answers `ask_for_halts`."""

    def answer(_: Body) -> Body:
        return {"halts": local_halts(settings.state_dir, settings.namespace, node)}

    return {_TOPIC: Topic(answer, reads_disk=True, is_shared=True)}


def is_in_force(halt: Halt, tenure: Tenure) -> bool:
    """Return whether a halt on the tenure's holder applies to that tenure."""
    return tenure.term == halt.term or tenure.is_rescued_from(halt.term)


def ask_for_halts(session: Session, tenures: Mapping[str, Tenure]) -> dict[str, Halt]:
    """Return the halt of each of these seats that has one, as far as its holder answers."""
    kept = {seat: tenure for seat, tenure in tenures.items() if _may_be_halted(session, tenure)}
    by_node = _ask(session, {str(tenure.holder) for tenure in kept.values()})
    halts = {seat: by_node.get(str(tenure.holder), {}).get(seat) for seat, tenure in kept.items()}
    return {seat: halt for seat, halt in halts.items() if halt and is_in_force(halt, kept[seat])}


def _may_be_halted(session: Session, tenure: Tenure) -> bool:
    match tenure.kind:
        case HolderKind.NONE | HolderKind.LEASED | HolderKind.PINNED:
            return False
        case HolderKind.UNMARKED | HolderKind.GRANTED | HolderKind.NO_TAKE_OVER:
            return not (tenure.has_used_slot or gone_word(tenure, session.last_members))


def _ask(session: Session, nodes: set[str]) -> dict[str, dict[str, Halt]]:
    answers: Iterable[tuple[str, Body]] = ()
    if nodes:
        with suppress(SerfError):
            answers = list(session.ask_agents(nodes, _TOPIC, {}, Deadline(_ASK_S)))
    return {node: NodeReport.of(answer).halts_by_seat() for node, answer in answers}


def describe_halt(halt: Halt, tenure: Tenure) -> str:
    why = usable_reason(halt.why)  # it comes from another node
    return f"{halt.seat} has halted on {tenure.holder} (term {tenure.term}): {why}"


def halt_hint(halt: Halt, tenure: Tenure) -> str:
    return (
        f"fix the cause and repeat the command on {tenure.holder}, or let other nodes continue with "
        f"`{recall_command(halt.seat, tenure)}`"
    )
