"""L1 in random schedules: once the faults are over, an operation that runs alone ends with an answer.

Without reconfiguration a bare quorum may be alive, and one operation is checked. With reconfiguration all
nodes are alive. A coordinator must first bring about the voter list that is wanted; then a query and an
election must succeed for each role, even if they begin with the first voter list.
"""

from collections.abc import Collection
from typing import TYPE_CHECKING

from polity_cli.core.consensus import reconfiguration_state
from polity_cli.core.consensus.operation import Outcome, Purpose, RetryTiming, Verdict
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.plan import PlannedChange, PlannedOperation, QuietPhase
from tests.proofs.simulator.voter_lists import ROLE, enter, first_voter_list

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.simulation.random_schedule import RandomSchedule


FIRST_NUMBER = 20
"""Numbers of operations in the quiet phase are from here on, whatever was before."""

ROUND_TRIPS = 8
"""More than a lone operation needs with a quorum alive: three reads, a stand, two ballots."""

ROUND_TRIPS_AFTER_CHANGES = 20
"""An operation may have to learn newer voter lists first."""

WAIT_LIMIT_S = 12.0
CHANGE_WAIT_LIMIT_S = 40.0

CHANGES = 4
"""More than a lone coordinator needs: to finish one reconfiguration, to make its own, and to be overtaken."""

_NO_ANSWER = (Verdict.UNKNOWN, Verdict.NO_QUORUM)
_UNFINISHED = (
    reconfiguration_state.ReconfigurationVerdict.NO_QUORUM,
    reconfiguration_state.ReconfigurationVerdict.UNFINISHED,
    reconfiguration_state.ReconfigurationVerdict.UNKNOWN,
)


def run(schedule: RandomSchedule, quiet: QuietPhase) -> None:
    """Raises Violation if an operation gets no answer."""
    for op in schedule.callers:
        if op.is_active:
            op.stop()
    net = schedule.net
    net.clear()
    net.faults = quiet.faults
    net.chance.seed(schedule.plan.seed)
    for i in range(schedule.node_count):
        net.resume(f"n{i}")
        net.arm(f"n{i}", None)
    net.resume(f"n{schedule.node_count}")
    (_check_after_changes if schedule.has_changes else _check_with_quorum)(schedule, quiet)


def _check_with_quorum(schedule: RandomSchedule, quiet: QuietPhase) -> None:
    """An election on an outdated hint may end as unknown; the next one on that node may not."""
    net = schedule.net
    alive = [i for i in quiet.order if i not in schedule.lost][: quiet.size]
    for i in range(schedule.node_count):
        enter(net.ledger(f"n{i}"), first_voter_list(schedule.voter_lists[0]))
        schedule.checker.check_all(f"n{i}")
        if i not in alive:
            net.crash(f"n{i}")
        elif not net.is_up(f"n{i}"):
            schedule.restart(f"n{i}")
    home = alive[0] if quiet.at_home else schedule.node_count
    first = [quiet.first, quiet.first] if quiet.first is Purpose.ELECT else [quiet.first]
    number = FIRST_NUMBER
    for role in schedule.checker.role_names() or [ROLE]:
        for turn, purpose in enumerate(first if role == ROLE else [Purpose.QUERY]):
            may_fail = purpose is Purpose.ELECT and turn == 0
            _check_alone(schedule, quiet, number, purpose, role, home, alive, may_fail=may_fail)
            number += 1


def _check_after_changes(schedule: RandomSchedule, quiet: QuietPhase) -> None:
    net = schedule.net
    for i in range(schedule.node_count):
        if not net.is_up(f"n{i}"):
            schedule.restart(f"n{i}")
    number = FIRST_NUMBER
    schedule.quiet_numbers.append(number)
    if number not in quiet.without:
        _finish_changes(schedule, quiet.order[0] if quiet.at_home else schedule.node_count)
    voters = schedule.voter_lists[schedule.plan.goal].numbers
    home = next(i for i in quiet.order if i in voters) if quiet.at_home else schedule.node_count
    # A node that no longer votes would give the same outdated hint for ever.
    newest = schedule.checker.voter_lists.newest.epoch
    is_behind = quiet.at_home and (home in schedule.lost or net.ledger(f"n{home}").me().epoch < newest)
    hint = schedule.node_count if is_behind else home
    for role in schedule.checker.role_names() or [ROLE]:
        for turn, purpose in enumerate((Purpose.QUERY, Purpose.ELECT, Purpose.ELECT)):
            number += 1
            _check_alone(schedule, quiet, number, purpose, role, home, quiet.order, hint, may_fail=turn == 1)


def _check_alone(
    schedule: RandomSchedule,
    quiet: QuietPhase,
    number: int,
    purpose: Purpose,
    role: str,
    home: int,
    alive: Collection[int],
    hint: int | None = None,
    *,
    may_fail: bool,
) -> None:
    """Run one operation with these voters alive. Raises Violation without an answer, unless it `may_fail`."""
    schedule.quiet_numbers.append(number)
    if number in quiet.without:
        return
    net = schedule.net
    net.clear()
    schedule.begin(
        PlannedOperation(
            number,
            0.0,
            purpose,
            role,
            home,
            None,
            None,
            hint,
            tuple(alive),
            0,
            RetryTiming(),
            1.0,
            WAIT_LIMIT_S,
            None,
        )
    )
    op = schedule.operations[-1]
    most = ROUND_TRIPS_AFTER_CHANGES if schedule.has_changes else ROUND_TRIPS
    net.run(net.now_s + WAIT_LIMIT_S, done=lambda: not op.is_active or op.state.round_trips > most)
    outcome: Outcome | None = op.outcome
    if schedule.has_changes or (may_fail and outcome and outcome.verdict is Verdict.UNKNOWN):
        net.run(net.now_s + 1.0)  # until the announcement has arrived
    if not may_fail and (outcome is None or outcome.verdict in _NO_ANSWER):
        raise Violation(f"L1: {purpose.value} is stuck, alone with {len(alive)} voters: {outcome}")


def _finish_changes(schedule: RandomSchedule, home: int) -> None:
    """Have one coordinator bring about the voter list that is wanted."""
    net, goal = schedule.net, schedule.plan.goal
    wanted = schedule.voter_lists[goal].voter_set
    known = schedule.record_known_to(home)
    for turn in range(CHANGES):
        net.clear()
        target = None if known.is_joint else goal
        planned = PlannedChange(60 + turn, 0.0, home, target, False, 1.0, CHANGE_WAIT_LIMIT_S, None)
        op = schedule.begin_change(planned, known)
        net.run(net.now_s + CHANGE_WAIT_LIMIT_S, done=lambda op=op: not op.is_active)
        outcome = op.outcome
        if outcome is None or outcome.verdict in _UNFINISHED:
            raise Violation(f"L1: a change is stuck, alone with all voters: {outcome}, {op.state.phase}")
        overtaken = outcome.verdict is reconfiguration_state.ReconfigurationVerdict.OVERTAKEN
        known = schedule.checker.voter_lists.newest if overtaken else outcome.voter_list
        if not known.is_joint and known.current == wanted:
            return
    raise Violation(f"L1: {CHANGES} changes, alone with all voters, end in {known}")
