"""Sends a request that a quorum must answer but that changes no role, for example to list the roles."""

from collections.abc import Callable, Collection
from typing import NamedTuple

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.machine import Codec, Progress, Randomness, Step
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.voter_list import Enrolled, VoterList

type Head = tuple[bytes, bytes, int]
"""The first fields of a request: attempt, polity and epoch."""
type Answer = m.RoleList | m.RegisterList | m.TenureList | m.Lease | m.LeaseList | m.State

QUICK_ASKS = 4
"""This many quick requests make up for lost packets.

Gossip also goes to dead nodes: with three of five nodes dead, a live node missed 14 of 90 requests.
"""
_MAX_WAIT_FACTOR = 8


class SurveyOutcome(NamedTuple):
    """The replies to a survey. The survey has failed unless they come from a quorum."""

    answers: tuple[Answer, ...]
    is_quorum: bool
    may_take_effect: bool = False


class Survey(NamedTuple):
    """The state of a survey. `ask` builds the request from its first fields."""

    voter_list: VoterList
    ask: Callable[[Head], m.Query]
    kind: type[Answer]
    alive: frozenset[bytes]
    pace: RetryTiming = RetryTiming()
    attempt: bytes = b""
    answers: tuple[tuple[bytes, Answer], ...] = ()
    asks: int = 0
    wake_at_s: float = 0.0
    has_offered: bool = False
    record_fetch: epochs.RecordFetch | None = None
    fetches: int = 0
    outcome: SurveyOutcome | None = None

    @property
    def question(self) -> m.Query:
        return self.ask((self.attempt, self.voter_list.polity, self.voter_list.epoch))

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return self.voter_list.voters

    @property
    def progress(self) -> Progress:
        answered = dict(self.answers)
        silent = tuple(e.node for e in self.voters if e.voter not in answered)
        return Progress("answers", len(answered), self.voter_list.current.q, silent)

    def counts(self, node: str, reply: m.Reply) -> bool:
        if self.record_fetch is not None and reply.attempt == self.record_fetch.attempt:
            return True
        return reply.attempt == self.attempt and self.voter_list.node_of(reply.voter) == node


def start(
    ask: Callable[[Head], m.Query],
    kind: type[Answer],
    voter_list: VoterList,
    *,
    alive: Collection[bytes],
    now_s: float,
    rng: Randomness,
    pace: RetryTiming = RetryTiming(),  # noqa: B008 - immutable
) -> Step[Survey]:
    """Ask all voters; `kind` is the type of their replies."""
    return _enter_epoch(Survey(voter_list, ask, kind, frozenset(alive), pace), voter_list, now_s, rng)


def on_reply(
    survey: Survey, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Step[Survey]:
    """Handle a node's reply."""
    if not isinstance(reply, survey.kind):
        return epochs.on_reply(
            survey,
            node,
            reply,
            survey.question,
            lambda survey, newer: _enter_epoch(survey, newer, now_s, rng),
            rng,
            codec,
        )
    if reply.attempt != survey.attempt or survey.voter_list.node_of(reply.voter) != node:
        return Step(survey)
    answers = dict(survey.answers)
    if reply.voter not in answers:  # other voters may reply soon
        survey = survey._replace(wake_at_s=max(survey.wake_at_s, now_s + survey.pace.ask_again_s))
    answers[reply.voter] = reply
    survey = survey._replace(answers=tuple(answers.items()))
    return _done(survey) if survey.voter_list.is_quorum(answers) else Step(survey)


def wake(
    survey: Survey, now_s: float, rng: Randomness, alive: Collection[bytes] | None, codec: Codec | None = None
) -> Step[Survey]:
    """Resend the request, unless too few voters are alive."""
    survey = survey._replace(has_offered=False, alive=survey.alive if alive is None else frozenset(alive))
    if (fetch := epochs.fetch_again(survey, now_s + survey.pace.ask_again_s)) is not None:
        return fetch
    if survey.asks >= 2 and not survey.voter_list.is_quorum(survey.alive):
        return _done(survey)
    return _ask(survey._replace(record_fetch=None, fetches=0), now_s)


def give_up(survey: Survey) -> Step[Survey]:
    """Stop the survey with the replies so far."""
    return _done(survey)


def wait_factor(asks: int) -> int:
    """Return the backoff factor for a request that has been sent `asks` times.

    A voter that is still silent after the quick requests may have fallen behind. A hook starts a process for
    each request, so the voter would never catch up at the initial rate.
    """
    return min(2 ** max(0, asks - QUICK_ASKS), _MAX_WAIT_FACTOR)


def _enter_epoch(survey: Survey, voter_list: VoterList, now_s: float, rng: Randomness) -> Step[Survey]:
    return _ask(survey._replace(voter_list=voter_list, attempt=rng.id(), answers=(), asks=0), now_s)


def _ask(survey: Survey, now_s: float) -> Step[Survey]:
    asks = survey.asks + 1
    survey = survey._replace(asks=asks, wake_at_s=now_s + survey.pace.ask_again_s * wait_factor(asks))
    return Step(survey, (survey.question,), again=asks > 1)


def _done(survey: Survey) -> Step[Survey]:
    answers = dict(survey.answers)
    outcome = SurveyOutcome(tuple(answers.values()), survey.voter_list.is_quorum(answers))
    return Step(survey._replace(outcome=outcome))
