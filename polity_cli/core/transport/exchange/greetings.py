"""Tells the voters that this node is alive, and answers questions about other nodes (`../sightings.py`).

An agent greets the voters after its node has won an election. A voter also greets each new peer, and repeats
that for as long as the peer's Serf ignores it. A healthy, idle cluster therefore sends no greetings.
"""

from collections.abc import Callable, Mapping
from math import inf
from weakref import WeakKeyDictionary

from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.questions import Body, Topic, decode, question
from polity_cli.core.transport.sightings import CONTACTS, KEPT_S, LAST_WIN, Sightings
from polity_cli.system.clock import monotonic

_GREETING = "greeting"
_WIN_INTERVAL_S = 1.0
"""Wins are reported at most this often, so that frequent elections cause no extra load."""


class _GreetingState:
    """The greetings on one link."""

    def __init__(self) -> None:
        self.is_due = True
        self.unanswered = 0
        self.answered_s = -inf


class Greeter:
    """Sends and receives the greetings of `node`. Use it only from the event loop's thread."""

    def __init__(self, node: str, voter_links: Callable[[], Mapping[str, Link]]) -> None:
        self.topics = {
            _GREETING: Topic(self._answer_greeting),
            LAST_WIN: Topic(self._answer_last_win),
            CONTACTS: Topic(self._answer_contacts),
        }
        self._node = node
        self._voter_links = voter_links
        self._sightings = Sightings()
        self._won_s = -inf
        self._states: WeakKeyDictionary[Link, _GreetingState] = WeakKeyDictionary()

    def update(self, addresses: Mapping[str, str], *, is_voter: bool) -> None:
        """Record the addresses of Serf's live members after a poll, and send the greetings that are due."""
        self._sightings.observe(addresses, monotonic())
        has_won = monotonic() < self._won_s + KEPT_S
        for link in self._voter_links().values() if is_voter or has_won else ():
            state = self._state_of(link)
            if state.is_due and not state.unanswered and (has_won or link.is_connected):
                self._greet(link)

    def report_win(self) -> None:
        """Tell the voters that a process on this node has just won an election."""
        if monotonic() >= self._won_s + _WIN_INTERVAL_S:
            self._won_s = monotonic()
            for link in self._voter_links().values():
                self._greet(link)

    def _state_of(self, link: Link) -> _GreetingState:
        return self._states.setdefault(link, _GreetingState())

    def _greet(self, link: Link) -> None:
        state = self._state_of(link)

        def on_answer(answer: bytes | None) -> None:
            state.unanswered -= 1
            state.is_due = answer is None or (decode(answer) or {}).get("is_listed") is False
            state.answered_s = -inf if answer is None else monotonic()

        body = {
            "node": self._node,
            "address": self._sightings.addresses.get(self._node),
            "win_age_s": monotonic() - self._won_s,
        }
        state.unanswered += 1
        link.ask(question(_GREETING, body), on_answer)

    def _answer_greeting(self, body: Body) -> Body:
        match body:
            case {"node": str(node), "address": str(address), "win_age_s": float(age_s)} if age_s >= 0:
                self._sightings.record(node, address, monotonic() - age_s, monotonic())
                return {"is_listed": self._sightings.is_listed(node, address)}
        return {}

    def _answer_last_win(self, body: Body) -> Body:
        return {"age_s": self._sightings.win_age_s(str(body.get("node")), monotonic())}

    def _answer_contacts(self, body: Body) -> Body:
        """Answer from the greetings of the last `fresh_s`, and greet the other nodes for the next request."""
        addresses, fresh_s = body.get("nodes"), body.get("fresh_s")
        if not isinstance(addresses, dict) or not isinstance(fresh_s, float):
            return {}
        links = self._voter_links()
        heard, unreachable = [], []
        for node, address in addresses.items():
            link = links.get(node)
            if node == self._node or (link and monotonic() <= self._state_of(link).answered_s + fresh_s):
                heard.append(node)
                continue
            if self._sightings.is_heard_despite_serf(node, monotonic()):
                heard.append(node)
            # Hooks, and agents whose port has always been closed, get their messages through Serf.
            if (link and link.was_connected) or not self._sightings.is_listed(node, address):
                unreachable.append(node)
            if link and not self._state_of(link).unanswered:
                self._greet(link)
        return {"heard": heard, "unreachable": unreachable}
