"""Shows how far an operation is: on the status line of a terminal, or message by message with --verbose."""

from collections.abc import Callable, Sequence

from polity_cli.cli.common import terminal
from polity_cli.cli.common.terminal import status_line
from polity_cli.core.client.broadcast import WAITING_FOR_AGENT, Replied, Sent, Waiting
from polity_cli.core.consensus.messages import Accept, Announce, Prepare, Query, Read, Reply, Stand, State
from polity_cli.core.consensus.rollback import rollback_advice
from polity_cli.core.consensus.tally import vote_of
from polity_cli.core.transport.port import Node
from polity_cli.errors import SerfError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import monotonic
lazy from polity_cli.core.consensus.describe import describe

WAITING_FOR_VOTERS = "waiting for the voters"
"""The status line of an open session, until there are answers to count."""

# What an operation waits for in each phase. Other phases are shown under their own names.
_AWAITED = {
    "read": "answers",
    "stand": "votes",
    "prepare": "promises",
    "accept": "acceptances",
    "learning of an earlier founding": "answers about an earlier bootstrap attempt",
    "handing out the record": "voters that have received the voter list",
    "entering": "voters that use the new voter list",
    "voters of this electorate": "answers from the current voters",
    "promises for the electorate": "promises to change the voter list",
    "the record of an earlier change": "answers about an earlier change to the voter list",
    "voters that hold the new record": "voters that have received the new voter list",
    "acceptance of the new record": "acceptances of the new voter list",
    "voters that enter it": "voters that use the new voter list",
}
_BACKOFF_PHASES = ("yield", "waiting for another founder")


class ProgressLine:
    """Shows the progress of a session, which calls this object with each event.

    Once the session is open, set `members` to a function that returns Serf's members.
    """

    def __init__(self, *, verbose: bool, started: float) -> None:
        self.members: Callable[[], tuple[Node, ...]] = tuple
        self._verbose = verbose
        self._started = started
        self._queries: dict[bytes, Query] = {}
        self._attempt = b""
        self._answered: set[str] = set()
        """Nodes whose answers counted in this phase."""
        self._waiting: Waiting | None = None
        self._answered_since: set[str] = set()
        """Nodes whose answers counted since the last `Waiting` event."""

    def __call__(self, event: Sent | Replied | Waiting) -> None:
        match event:
            case Sent(message=message, again=again):
                if not isinstance(message, Announce):
                    if not again:
                        self._answered = set()
                        self._waiting = None
                    self._attempt = message.attempt
                    self._queries[message.attempt] = message
                if self._verbose:
                    self._log_message("--> ", message, " (again)" if again else "")
            case Replied(node=node, reply=reply, counts=counts):
                if self._waiting == WAITING_FOR_AGENT:
                    self._waiting = None
                if counts:
                    self._answered.add(node)
                    self._answered_since.add(node)
                if self._verbose:
                    self._log_message(
                        f"<-- {node}: {self._describe_vote(reply)}", reply, self._why_ignored(event)
                    )
            case Waiting():
                self._waiting = event
                self._answered_since = set()
                if self._verbose:
                    self._log(self._progress_text())
        # The details may cost a call to Serf.
        status_line.text = self._progress_text() if status_line.is_due else WAITING_FOR_VOTERS

    def note(self, text: str) -> None:
        """Show why the command waits between two attempts."""
        if self._verbose:
            self._log(f"waiting: {text}")
        status_line.text = f"waiting: {text}"

    def end(self, unreadable: int, rolled_back: Sequence[str] = ()) -> None:
        """Report unreadable answers, and nodes whose ledgers were rolled back."""
        self._queries.clear()  # a run may stand by for months
        if rolled_back:
            terminal.say(rollback_advice(rolled_back))
        if unreadable:
            plural = "" if unreadable == 1 else "s"
            sender = "another version of polity, or another program"
            terminal.say(f"{unreadable} answer{plural} could not be read (sent by {sender})")

    def _log_message(self, before: str, message: Query | Announce | Reply, after: str) -> None:
        self._log(f"{before}{describe(message)}{after}")

    def _log(self, line: str) -> None:
        terminal.say(f"{(monotonic() - self._started) * 1000:7.1f} ms  {line}")

    def _describe_vote(self, reply: Reply) -> str:
        query = self._queries.get(reply.attempt)
        if not isinstance(reply, State) or not isinstance(query, Read | Prepare | Accept | Stand):
            return ""
        vote = vote_of(query, reply)
        return f"{vote}; " if vote else ""

    def _why_ignored(self, event: Replied) -> str:
        if event.reply.attempt not in self._queries:
            return " (ignored: not a reply to this command)"
        if event.rolled_back:
            return " (ignored: its ledger was rolled back)"
        if event.counts:
            return ""
        if event.reply.attempt != self._attempt:
            return " (ignored: late, for an earlier attempt)"
        return f" (ignored: voter {event.reply.voter.hex()} is not on the voter list for that node)"

    def _progress_text(self) -> str:
        waiting = self._waiting
        if waiting is not None and waiting.what in _BACKOFF_PHASES:
            return "waiting: another node is making a change at the same time; trying again in a moment"
        if waiting == WAITING_FOR_AGENT:
            return "waiting for this node's polity agent, which is slow to respond"
        status = self._voter_status()
        if waiting is None:
            have = f"{len(self._answered)} answers"
            silent = [name for name in status if name not in self._answered]
        else:
            silent = [name for name in waiting.nodes if name not in self._answered]
            # Nodes that answered before this phase may have refused, so only newer answers are added.
            count = waiting.have + len(self._answered_since.intersection(waiting.nodes))
            have = f"{count} of {waiting.need} {_AWAITED.get(waiting.what, f'for the {waiting.what}')}"
        if not silent:
            return f"waiting: {have}"
        names = [
            name if status.get(name, "gone") == MemberStatus.ALIVE else f"{name} ({status.get(name, 'gone')})"
            for name in silent
        ]
        return f"waiting: {have}; no answer yet from {', '.join(names)}"

    def _voter_status(self) -> dict[str, str]:
        """Return Serf's status for each node with the voters' tag."""
        try:
            return {node.name: node.status for node in self.members() if node.votes}
        except SerfError:
            return {}  # the operation runs into the same error and reports it
