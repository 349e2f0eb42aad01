"""Finds out whether a role's holder is known to be a lock, which a drain or a pause lets finish.

The voters record no use for a plain lock. Its run file has the answer, and the node's agent reads that file
on request, so taking a lock costs no additional message.
"""

import os
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.roles.run.run_locks import record_of_term
from polity_cli.system.clock import Deadline

LOCK_TOPIC = "lock"
_SILENCE_S = 5.0
"""How long to keep asking. It covers a restart of the agent. A hook, or a 0.9.0 agent, never answers."""


def lock_topics(settings: Settings, node: str) -> dict[str, Topic]:
    """Return the topic through which the agent answers `KnownLocks`."""

    def answer(question: Body) -> Body:
        seat, term = question.get("role"), question.get("term")
        if not (isinstance(seat, str) and isinstance(term, int)):
            return {}
        record = record_of_term(settings.state_dir, settings.namespace, node, seat, term)
        return {"must_finish": record is not None and record.must_finish}

    return {LOCK_TOPIC: Topic(answer, reads_disk=True)}


class KnownLocks:
    """Asks about each tenure until its node answers, so that later silence cannot cost a lock its role."""

    def __init__(self) -> None:
        self._answers: dict[tuple[str, int], bool | None] = {}
        self._deadlines: dict[tuple[str, int], Deadline] = {}

    def must_wait(self, session: Session, seat: str, held: Tenure) -> bool:
        """Return whether the holder is a lock, or its node may still report that it is one."""
        key = seat, held.term
        has_time = self._deadlines.setdefault(key, Deadline(_SILENCE_S)).left_s() > 0
        if self._answers.get(key) is None:
            self._answers[key] = _ask_holder(session, seat, held)
        answer = self._answers[key]
        return has_time if answer is None else answer

    def is_known(self, seat: str, held: Tenure) -> bool:
        """Return whether the holder's node has told `must_wait` that the holder is a lock."""
        return self._answers.get((seat, held.term)) is True


def _ask_holder(session: Session, seat: str, held: Tenure) -> bool | None:
    """Return whether the holder is a lock, or None if its node does not answer."""
    node = str(held.holder)
    question = {"role": seat, "term": held.term}
    answers = dict(session.ask_agents([node], LOCK_TOPIC, question, Deadline(ANSWER_S)))
    if node in answers:
        return answers[node].get("must_finish") is True
    if node == session.node:  # this works without an agent
        state_dir = os.path.dirname(session.file_of("run"))
        with suppress(OSError):
            record = record_of_term(state_dir, session.namespace, node, seat, held.term)
            if record is not None and record.term == held.term:
                return record.must_finish
    return None
