"""Random scripts: one role is forgotten and comes back, while coordinators change the voters again and again.

Random schedules let everything happen at once, so they seldom reach a fault that needs ten rare steps in a
row. Here one process at a time talks to a bare quorum, and stops where that does most harm: when a message
has reached only some voters. It may go on much later, and each of its messages may arrive again at any time.

`python -m tests.proofs.simulation.random_script SEED` prints one with its conversation; `scripts/prove` runs
many.
"""

import sys
from random import Random

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import OperationPhase, Purpose
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Change
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.wire import codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation import earlier_version
from tests.proofs.simulation.scripted import Script
from tests.proofs.simulator.faults import Way
from tests.proofs.simulator.operations import SimChange
from tests.proofs.simulator.voter_lists import ROLE, WANDERING, entered_record

_STEPS = 40
"""After so many phases a change that cannot end is given up."""
_PURPOSES = (*[Purpose.ELECT] * 4, Purpose.RECALL, Purpose.FORGET, Purpose.QUERY)
_STOPS = (
    (),
    *[(OperationPhase.YIELD,)] * 3,
    *[(OperationPhase.YIELD, OperationPhase.ACCEPT)] * 3,
    (OperationPhase.STAND, OperationPhase.PREPARE),
)
"""The phases in which operations stop. Most have only one ballot, since a second one would be a high one."""


def run_script(seed: int, *, verbose: bool = False) -> RandomScript:
    """Raises Violation. With `verbose`, the transcript has the conversation."""
    script = RandomScript(seed)
    if not verbose:
        script.checker.transcript = None
    try:
        script.play()
    except Violation as violation:
        violation.add_note("\n".join([f"random script {seed}", *script.transcript]))
        raise
    return script


class RandomScript(Script):
    """In a quarter of the scripts one voter is of the first version, until it is upgraded.

    The version of each coordinator is random: that of commit 290e780, which raises horizons, or today's.
    """

    def __init__(self, seed: int) -> None:
        self._chance = chance = Random(seed)
        self._old = chance.choice(range(4)) if chance.random() < 0.25 else None
        mixed = () if self._old is None else (earlier_version.MixedLedgers(self._old), earlier_version.answer)
        super().__init__(chance.choice(list(WANDERING)), *mixed)
        self._nodes = range(self._node_count)
        self._time = 0
        self._away = chance.choice(self._nodes)
        """Most quorums leave this node out."""
        self._floors = {}
        """The clock of each process, which stands still while the process waits."""
        self._troubles = self._operate, self._resume, self._repeat, self._list, self._upgrade
        # Each script prefers other troubles: a rare fault needs much of one, and none of another.
        self._weights = [most * chance.choice((0.1, 1, 1)) for most in (6, 3, 5, 2, 1)]
        self._calm = chance.choice((0.6, 0.75, 0.9))
        self._raising = chance.choice((0, 0.5, 1, 1, 1, 1, 1))
        """The share of old coordinators. It may fall after each change, as nodes are upgraded."""
        self.had_different_horizons = False

    def play(self) -> None:
        self._run(self.begin(Purpose.ELECT, 0), stop=())
        for _ in range(self._chance.choice((1, 2, 2, 3))):
            if self._chance.random() < 0.7 or not self.checker.changes:
                for purpose in (Purpose.RECALL, Purpose.FORGET):
                    self._operate(purpose, is_sure=True)
            self._change()
            self.had_different_horizons |= len(set(self.horizons())) > 1
            self._raising *= self._chance.choice((0, 0.5, 1))
            self._away = self._chance.choice(self._nodes)
            self._list()
            self._trouble()
        for purpose in (Purpose.ELECT, Purpose.QUERY, Purpose.ELECT):
            self._away = self._chance.choice(self._nodes)
            self._operate(purpose)
        self.evaluate()

    def _trouble(self) -> None:
        while self._chance.random() > self._calm:
            self._chance.choices(self._troubles, self._weights)[0]()

    def _operate(self, purpose: Purpose | None = None, *, is_sure: bool = False) -> None:
        """Begin an operation. Unless it `is_sure`, its ledger may be old, and it may stop half-way."""
        chance = self._chance
        purpose = purpose or chance.choice(_PURPOSES)
        local = None if is_sure else chance.choice((m.Register(), self.register(chance.choice(self._nodes))))
        floor = self._now() if is_sure else self._clock()
        op = self.begin(purpose, chance.choice(self._voters()), local=local, floor=floor)
        self._floors[op] = floor
        self._run(op, () if is_sure else chance.choice(_STOPS))

    def _change(self) -> None:
        """Change the voters phase by phase, with trouble in between. A rival may take over at any phase."""
        chance = self._chance
        target = chance.choice(
            [at for at, it in enumerate(self.voter_lists) if it.voter_set != self._newest().current]
        )
        change, epoch = None, self._newest().epoch | 1
        for _ in range(_STEPS):
            self.first = newest = self._newest()
            if change is None or not change.is_active:
                if newest.epoch > epoch and not newest.is_joint:
                    return
                floor = self._now() if chance.random() < 0.75 else self._clock()
                known = newest if newest.is_joint else None
                home, raises = chance.choice(self._nodes), chance.random() < min(self._raising, 0.9)
                change = self.change(home, known=known, target=target, floor=floor, raises=raises)
                self._floors[change] = floor
            self._step(change)
            if change.state.voter_list.is_joint or chance.random() < 0.1:
                if chance.random() < (0.5 if change.state.phase is Change.ACCEPT else 0.05):
                    self._stop(change)
                    change = None
                    if chance.random() < 0.5:
                        self._operate()
                self._trouble()

    def _resume(self) -> None:
        if waiting := [op for op in self._floors if op.is_active][-4:]:
            op = self._chance.choice(waiting)
            if isinstance(op, SimChange):
                for _ in range(self._chance.choice((1, 2, 4))):
                    self._step(op)
                self._stop(op)
            else:
                self._run(op, self._chance.choice(_STOPS))

    def _repeat(self) -> None:
        """Let an earlier message that can change a register arrive at some voters."""
        sent = [
            (op, message)
            for op in (*self.checker.operations, *self.checker.changes)
            for message in (*op.sent, getattr(op, "news", None))
            if isinstance(message, m.Prepare | m.Accept | m.Stand | m.Announce)
        ]
        news = [it for it in sent if isinstance(it[1], m.Announce)]
        op, message = self._chance.choice(self._chance.choice((sent[-4:], sent, news or sent)))
        self._arrive(op, message)

    def _list(self) -> None:
        self.list_roles(*self._quorum())

    def _upgrade(self) -> None:
        if self._old in self._nodes:
            earlier_version.upgrade(self.checker, f"n{self._old}")
        self._old = None

    def _run(self, op, stop: tuple[OperationPhase, ...]) -> None:
        for _ in range(6):
            if op.is_active and op.state.phase not in stop:
                self._step(op)
        self._stop(op)

    def _step(self, op) -> None:
        """Let a process talk to a bare quorum until its next phase."""
        self.set_clocks(self._floors.get(op, 0))
        phase = op.state.phase
        self.talk(op, self._quorum(op), lambda: op.state.phase is not phase)
        current = {codec.encode(message) for message in op.sent[-2:]}
        self._under_way = [it for it in self._under_way if it.caller is op and it.data in current]

    def _stop(self, op) -> None:
        """Let the last message of a process reach only some voters."""
        last = op.sent[-1] if op.is_active else getattr(op, "news", None)
        self.lose(op)
        if last is not None:
            self._arrive(op, last)

    def _arrive(self, op, message) -> None:
        way = Way.NEWS if isinstance(message, m.Announce) else Way.ASK
        voters = self._voters()
        for node in self._chance.sample(voters, min(len(voters), self._chance.choice((0, 1, 1, 1, 2, 3)))):
            self.deliver(self._parcel(way, op, node, message))
            if op.is_active and self._chance.random() < (0.8 if isinstance(op, SimChange) else 0.3):
                self._away = node  # the others go on without what it knows
        if self._chance.random() < 0.7:
            self.lose(op)  # the answers

    def _now(self) -> int:
        self._time += 10
        return self._time

    def _clock(self) -> int:
        """The round that a process begins with. Rounds that are in use are the most dangerous ones."""
        chance = self._chance
        ledger = self.net.ledger(f"n{chance.choice(self._nodes)}")
        register = ledger.register(chance.choice((ROLE, ROLE, VOTER_LIST)))
        used = chance.choice((register.promised, register.accepted)).round
        return chance.choice((0, used, used, used, used + 1, self._now()))

    def _newest(self):
        records = filter(None, (entered_record(self.net.ledger(f"n{node}")) for node in self._nodes))
        return max(records, key=lambda record: record.epoch)

    def _voters(self) -> list[int]:
        return [int(listed.node[1:]) for listed in self._newest().voters]

    def _quorum(self, op=None) -> list[int]:
        """As few nodes as make a quorum of each set of voters that matters now."""
        voter_sets = [*self._newest().voter_sets, *filter(None, [getattr(op, "target", None)])]
        nodes = self._chance.sample(self._nodes, len(self._nodes))
        for node in sorted(nodes, key=lambda node: node != self._away or self._chance.random() < 0.1):
            rest = {f"n{other}" for other in nodes if other != node}
            if all(sum(e.node in rest for e in voter_set.voters) >= voter_set.q for voter_set in voter_sets):
                nodes.remove(node)
        return nodes


if __name__ == "__main__":
    print(*run_script(int(sys.argv[1]), verbose=True).transcript, sep="\n")
