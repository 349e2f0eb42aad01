"""When to repeat a question, and when to give up, while hooks may have a backlog.

Serf starts one hook at a time, and every hook gets every question of the cluster. So a repeat lengthens the
wait for all, and an answer that is late says nothing about the health of its voter.
"""

from collections.abc import Callable
from math import inf

from polity_cli.consensus import messages as m
from polity_cli.transport.port import Received

_SLOW_ANSWER_S = 1.0
"""A first answer that takes longer has waited behind other questions."""
_MOST_LIMITS = 8
"""Rivals can keep an operation undecided although answers arrive, so it ends after this many limits."""


class Backlog:
    """Follows the questions and answers of one caller on `node`, whose time limit is `limit_s`.

    `has_company` says whether other commands of the node talk to the voters or wait to do so. Without
    company nothing changes, unless a backlog `is_likely`. `on_wait` is called while answers are still to be
    expected. Unless the limit `is_fixed`, it counts from the last new answer. `has_new_agent` says
    whether the node's agent has started since the caller came.
    """

    def __init__(
        self,
        node: str,
        limit_s: float,
        clock: Callable[[], float],
        *,
        has_company: Callable[[], bool],
        on_wait: Callable[[], None] = lambda: None,
        has_new_agent: Callable[[], bool] = lambda: False,
        is_likely: bool = False,
        is_fixed: bool = False,
    ) -> None:
        self._node = node
        self._limit_s = limit_s
        self._clock = clock
        self._has_company = has_company
        self._on_wait = on_wait
        self._has_new_agent = has_new_agent
        self._is_likely = is_likely
        self._is_fixed = is_fixed
        self.is_seen = has_company()
        """Whether there has been company, or a slow answer."""
        self._question: m.Query | None = None
        self._is_stand = False
        self._answered: set[str] = set()
        self._started_s = self._asked_s = self._progress_s = clock()

    def asked(self, question: m.Query, *, again: bool) -> None:
        if not again:
            self._question = question
            self._answered = set()
        self._is_stand = isinstance(question, m.Stand) and not again
        self._asked_s = self._clock()

    def listened(self, received: Received | None) -> None:
        """Record the end of a wait, and its answer."""
        now_s = self._clock()
        if received and self._is_answer(received.reply) and received.node not in self._answered:
            if self._is_likely and not self._answered and now_s > self._asked_s + _SLOW_ANSWER_S:
                self.is_seen = True
            self._answered.add(received.node)
            self._progress_s = now_s
        self.is_seen = self.is_seen or self._has_company()
        if now_s < self._progress_s + self._limit_s:
            self._on_wait()

    def _is_answer(self, reply: m.Reply) -> bool:
        question = self._question
        if question is None or reply.attempt != question.attempt:
            return False
        if isinstance(question, m.Accept) and isinstance(
            reply, m.State
        ):  # late promises have its attempt too
            return reply.accepted >= question.ballot or reply.promised > question.ballot
        return True

    @property
    def answers(self) -> int:
        """How many nodes have answered the latest question."""
        return len(self._answered)

    @property
    def give_up_at_s(self) -> float:
        """No operation should end for lack of time before this moment."""
        if self._is_fixed or not self.is_seen:
            return -inf
        return min(self._progress_s + self._limit_s, self._started_s + _MOST_LIMITS * self._limit_s)

    def repeat_at_s(self, voters: frozenset[str]) -> float:
        """The earliest time to repeat a question that too few of the nodes in `voters` have answered."""
        if self._has_new_agent():  # after a boot, the silence meant that no voter listened yet
            return -inf
        # A question cannot get lost on its way to this node's own hook, and all hooks have much the same
        # backlog. The own hook gets a stand only after another node has answered.
        is_at_own_hook = not self._answered and self._node in voters and not self._is_stand
        if is_at_own_hook and (self.is_seen or self._is_likely):
            return self._asked_s + 2 * self._limit_s / 3
        return max(self._asked_s, self._progress_s) + self._limit_s / 3 if self.is_seen else -inf
