"""An observer of the simulated network that checks every step of a schedule, and writes its transcript.

After each message it shows the ledgers that may have changed to the monitors (`monitors.py`). In the end it
judges what the operations answered (`tests/proofs/checkers/`).
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import reconfiguration_state, tally
from polity_cli.core.consensus.describe import describe as describe_message
from polity_cli.core.consensus.machine import Step
from polity_cli.core.consensus.operation import OperationPhase, Outcome, Proposer, Purpose
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration, ReconfigurationPhase
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import codec
from tests.proofs.checkers.answers import check_answer
from tests.proofs.checkers.history import Entry, evaluate
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.monitors import RoleMonitor, VoterListMonitor
from tests.proofs.simulator.faults import Caller, Parcel, Route
from tests.proofs.simulator.network import Observer, SimNet
from tests.proofs.simulator.operations import SimChange, SimOperation
from tests.proofs.simulator.voter_lists import REPLACED, Voters, name_of, node_of, voter_id


class Checker(Observer):
    """`transcript`, if it is a list, becomes a conversation for people.

    `wanted` are the sets of voters that may vote in this schedule, the first one first.
    """

    def __init__(self, first: VoterList, wanted: Iterable[Voters]) -> None:
        wanted = list(wanted)
        self.net: SimNet
        self.operations: list[SimOperation] = []
        self.changes: list[SimChange] = []
        self.voter_lists = VoterListMonitor(first, wanted)
        self.roles: dict[str, RoleMonitor] = {}
        self.events: Counter[str] = Counter()
        """How often each thing happened to a node."""
        self.messages: Counter[Route] = Counter()
        """How many messages voters handled, by the way on which they came."""
        self.transcript: list[str] | None = None
        self.shows_hearing = False
        self.clock: Callable[[], str] = str
        self._names: dict[str, str] = {}
        nodes = {node_of(number) for voters in wanted for number in voters.numbers}
        numbers = (*nodes, *(REPLACED + node for node in nodes))
        self._voters = {voter_id(number): name_of(number) for number in numbers}

    def monitor(self, role: str) -> RoleMonitor:
        found = self.roles.get(role)
        if found is None:
            found = self.roles[role] = RoleMonitor(self.voter_lists)
        return found

    def check(self, node: str, role: str) -> None:
        """Show the monitors which epoch a voter is in, and its register of a role."""
        ledger = self.net.ledger(node)
        me, register = ledger.view(role)
        voter = self._voters[me.voter]
        if me.epoch != self.voter_lists.epoch_of(voter):
            self.voter_lists.entered(voter, me.epoch, me.digest, ledger.record(me.digest))
            self.say(lambda: f"{node}: enters epoch {me.epoch}")
            for each, monitor in self.roles.items():
                monitor.entered(voter, ledger.view(each)[1])
        if role == VOTER_LIST:
            self.voter_lists.accepted(voter, register)
        elif me.epoch:
            self.monitor(role).changed(voter, register)

    def check_all(self, node: str) -> None:
        for role in (VOTER_LIST, *self.roles):
            self.check(node, role)

    # Called by the simulated network.

    def arrived(self, parcel: Parcel, reply: bytes | None) -> None:
        self.messages[parcel.route] += 1
        if isinstance(parcel.caller, SimOperation):
            self.check(parcel.target, parcel.caller.order.role)
        else:
            self.check_all(parcel.target)
        if reply is not None:
            self.say(lambda: f"    {parcel.target}: {_in_words(parcel.data, reply)}")

    def happened(self, node: str, what: str) -> None:
        self.events[what] += 1
        self.say(lambda: f"{node}: {what}")

    def heard(self, caller: Caller, node: str, reply: m.Reply) -> None:
        if isinstance(reply, m.Refusal):
            self.events["refusal"] += 1
        # An answer that went astray has another attempt, perhaps of another role.
        if isinstance(reply, m.State) and (role := _role_of(caller, reply.attempt)) is not None:
            self.monitor(role).answered(self._voters[reply.voter], reply)
        if isinstance(reply, m.RegisterList):
            for role, register in reply.registers:
                self.monitor(role).answered(self._voters[reply.voter], register)
        if self.shows_hearing:
            self.say(lambda: f"{caller.name}: hears {node}")

    # Called by operations and reconfigurations.

    def began(self, op: SimOperation) -> None:
        self.operations.append(op)
        order = op.order
        guards = "".join(
            f", if the {k} is {v}" for k, v in (("holder", order.holder), ("term", order.term)) if v
        )
        self.say(lambda: f"{op.name}: {order.node} wants to {_WANTS[order.purpose]}{guards}")

    def moved(self, op: SimOperation, step: Step[Proposer]) -> None:
        """An operation has made a step."""
        before, op.state = op.state, step.state  # the transcript finds its new attempt there
        outcome = op.state.outcome
        self._say_step(op, is_waiting=_has_yielded(before.phase, op.state.phase), send=step.send)
        if outcome is None:
            return
        self.say(lambda: f"{op.name}: {describe(outcome)}")
        if outcome.chosen is not None and not self.monitor(op.order.role).has_chosen(*outcome.chosen):
            ballot, tenure = outcome.chosen
            raise Violation(f"S3: {op.name} calls chosen what is not: {tenure} at {ballot}")

    def change_began(self, op: SimChange) -> None:
        self.changes.append(op)
        voter_set, epoch = op.target, op.voter_list.epoch
        wants = (
            "finish a change"
            if voter_set is None
            else f"have {', '.join(e.node for e in voter_set.voters)} vote"
        )
        self.say(lambda: f"{op.name}: {op.home} wants to {wants}, and knows epoch {epoch}")

    def change_moved(self, op: SimChange, step: Step[Reconfiguration]) -> None:
        """A reconfiguration has made a step."""
        before, op.state = op.state, step.state
        outcome = op.state.outcome
        self._say_step(op, is_waiting=_has_yielded(before.phase, op.state.phase), send=step.send)
        if outcome is None:
            return
        self.say(lambda: f"{op.name}: {outcome.verdict.value.upper()}, epoch {outcome.voter_list.epoch}")
        if not self.voter_lists.is_chosen(outcome.voter_list):
            raise Violation(f"S5: {op.name} calls a record chosen that is not: {outcome.voter_list}")

    # After the schedule.

    def role_names(self) -> list[str]:
        return sorted({op.order.role for op in self.operations})

    def history(self, role: str) -> list[Entry]:
        return [
            Entry(op.name, op.state.order, op.started, op.ended, op.outcome)
            for op in self.operations
            if op.order.role == role
        ]

    def evaluate(self) -> None:
        """Raise Violation unless all answers so far are true, for each role."""
        for role in self.role_names():
            evaluate(self.history(role), self.monitor(role).chosen, self.monitor(role).voted)
        stored = {role: {tenure for _, tenure in self.monitor(role).voted} for role in self.role_names()}
        for each in self.operations:
            if each.outcome is not None:
                check_answer(each.name, each.outcome, each.state.voter_list, stored[each.order.role])
        for op in self.changes:
            verdict = None if op.outcome is None else op.outcome.verdict
            denies = verdict in (
                reconfiguration_state.ReconfigurationVerdict.NO_QUORUM,
                reconfiguration_state.ReconfigurationVerdict.NOTHING,
            )
            if denies and op.state.claim in self.voter_lists.claims:
                raise Violation(f"S3: {op.name} said {verdict}, and its record was accepted")

    # The transcript.

    def say(self, line: Callable[[], str]) -> None:
        """Add a line to the transcript. Ballots are called by their operations: 2.E0, then 4.E0b."""
        if self.transcript is not None:
            self.transcript.append(self.clock() + re.sub(r"\.([0-9a-f]{6})\b", self._name_ballot, line()))

    def _say_step(self, op: SimOperation | SimChange, *, is_waiting: bool, send: Iterable[m.Query]) -> None:
        if is_waiting:
            self.say(lambda: f"{op.name}: yields")
        for message in send:
            self.say(lambda: f"{op.name}: {describe_message(message)}")  # noqa: B023 - called at once

    def _name_ballot(self, found: re.Match[str]) -> str:
        proposer = found[1]
        if proposer not in self._names:
            name = self._operation_of(proposer)
            if name is None:
                return found[0]
            known = sum(known.rstrip("bcdefgh") == name for known in self._names.values())
            self._names[proposer] = name + " bcdefgh"[known % 8].strip()
        return f".{self._names[proposer]}"

    def _operation_of(self, attempt: str) -> str | None:
        """The name of the operation whose present attempt has an id that begins like this."""
        for change in self.changes:
            attempts = [change.state.attempt, *(carry.attempt for carry in change.state.carries)]
            if attempt in (each.hex()[:6] for each in attempts):
                return change.name
        return next((op.name for op in self.operations if op.state.attempt.hex()[:6] == attempt), None)


_WANTS = {
    Purpose.ELECT: "be elected",
    Purpose.RECALL: "recall",
    Purpose.TRANSFER: "transfer",
    Purpose.FORGET: "forget",
    Purpose.USE: "use its slot of",
    Purpose.QUERY: "know",
}


def _role_of(caller: Caller, attempt: bytes) -> str | None:
    """The role about which an operation or a reconfiguration has asked by itself in this attempt."""
    if isinstance(caller, SimOperation):
        return caller.order.role if caller.state.attempt == attempt else None
    carries = caller.state.carries if isinstance(caller, SimChange) else ()
    return next((carry.roles[0] for carry in carries if carry.attempt == attempt), None)


def _has_yielded(
    before: OperationPhase | ReconfigurationPhase,
    after: OperationPhase | ReconfigurationPhase,
) -> bool:
    return after is not before and after in (OperationPhase.YIELD, ReconfigurationPhase.YIELD)


def _in_words(query: bytes, answer: bytes) -> str:
    message, reply = codec.decode_message(query), codec.decode_reply(answer)
    about_role = isinstance(message, m.Read | m.Prepare | m.Accept | m.Stand) and isinstance(reply, m.State)
    word = tally.vote_of(message, reply) if about_role else ""
    return f"{word + ': ' if word else ''}{describe_message(reply)}"


def describe(outcome: Outcome) -> str:
    trips = f"{outcome.round_trips} round trip{'s' if outcome.round_trips != 1 else ''}"
    tenure = "" if outcome.tenure is None else f", {outcome.tenure}"
    return f"{outcome.verdict.value.upper().replace('_', ' ')}{tenure}, after {trips}"
