"""The bugs of the take-over's model (`tests/proofs/model/takeover/`), planted in the shipped code.

Each has a schedule with little more than it takes to catch it. The shipped code passes all of these.
"""

from copy import copy
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.voter import leases
from polity_cli.roles.run import lifecycle, takeover
from polity_cli.roles.run.acquiring import earlier_work
from polity_cli.roles.run.acquiring.candidacy import Candidacy
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.spec import Bounds
from tests.proofs.model.takeover.rules import Bug
from tests.proofs.simulation.runs import changes
from tests.proofs.simulation.runs.bugs import DIRECTED, plan_of
from tests.proofs.simulation.runs.plan import LONG_BOUNDS, Incident, Kind, RunPlan, Schedule, Stall

if TYPE_CHECKING:
    from collections.abc import Callable

    import pytest

    from polity_cli.core.voter.database import LedgerDb

    Patch = pytest.MonkeyPatch


class Planted(NamedTuple):
    plant: Callable[[Patch], None]
    promise: str
    schedule: Schedule


PLANTED: dict[Bug, Planted] = {}


def _breaks(bug: Bug, promise: str, schedule: Schedule) -> Callable[[Callable[[Patch], None]], None]:
    return lambda plant: PLANTED.update({bug: Planted(plant, promise, schedule)})


def service(at_s: float, node: str, lease_s: int = 10, **rest: object) -> RunPlan:
    """`polity run --service --lease N`, with a command that ignores TERM."""
    plan = RunPlan(at_s, node, 60.0, 60.0, wait=True, takes_over=True, bounds=Bounds.of_lease(lease_s))
    return plan._replace(**rest)


def _late_holder(slot: str = "") -> Schedule:
    """The holder's first lease comes after the taker has given up on it, and before the transfer."""
    return plan_of(
        RunPlan(1.0, "n0", 60.0, 60.0, slot=slot, bounds=Bounds(), stalls=(Stall("renew", 18.0),)),
        service(2.0, "n1", slot=slot, stalls=(Stall("transfer", 12.0),)),
    )


def _without_guards(patch: Patch, *guards: str) -> None:
    shipped = Session.transfer

    def transfer(self: Session, *arguments, **options):
        if options.get("if_slot") is not None:
            options |= dict.fromkeys(guards)
        return shipped(self, *arguments, **options)

    patch.setattr(Session, "transfer", transfer)


class _Misled(NamedTuple):
    """A session whose answers about leases are changed."""

    session: Session
    change: Callable[[list], list]

    @property
    def leases(self):
        leases = copy(self.session.leases)
        leases.latest = lambda *call, **options: self.change(self.session.leases.latest(*call, **options))
        return leases

    def __getattr__(self, name: str):
        return getattr(self.session, name)


def _mislead_taker(patch: Patch, change: Callable[[list], list]) -> None:
    shipped = takeover.HolderWatch.evaluate
    patch.setattr(
        takeover.HolderWatch,
        "evaluate",
        lambda self, session, *rest: shipped(self, _Misled(session, change), *rest),
    )


def _without_older(found: list) -> list:
    return [lease._replace(older_s=0) for lease in found]


@_breaks(
    Bug.SHORT_LEASE,
    "R2",
    plan_of(service(1.0, "n0"), service(2.0, "n1"), Incident(5.0, "n0", Kind.PART, ("n0",)))._replace(
        rates=(0.9, 1.1, 1.1)
    ),
)
def _(patch: Patch) -> None:
    patch.setattr(Bounds, "lease_s", property(lambda self: round(self.longest_s)))


@_breaks(Bug.STALE_LEASES, "R2", _late_holder())
def _(patch: Patch) -> None:
    take_over, wait_for_runs, taken = Candidacy._take_over, earlier_work.wait_for_runs, []

    def take(*arguments):
        taken.append(take_over(*arguments))
        return taken[-1]

    def wait(session, role, tenure, **options):
        return Wait() if tenure in taken else wait_for_runs(session, role, tenure, **options)

    patch.setattr(Candidacy, "_take_over", take)
    patch.setattr(earlier_work, "wait_for_runs", wait)


@_breaks(
    Bug.NO_TERM_GUARD,
    "T2",
    plan_of(
        service(1.0, "n0", 2),
        service(2.0, "n1", 2, stalls=(Stall("transfer", 10.0),)),
        Incident(5.0, "n0", Kind.CRASH),
        Incident(12.0, "n2", Kind.TRANSFER, ("n2",)),
    )._replace(ends_vacant=False),
)
def _(patch: Patch) -> None:
    _without_guards(patch, "holder", "term")


@_breaks(Bug.NO_SLOT_GUARD, "T3", _late_holder("monday"))
def _(patch: Patch) -> None:
    _without_guards(patch, "if_slot")


@_breaks(
    Bug.EARLY_RENEWAL,
    "R2",
    plan_of(
        # The short lease of n1 would hide the long lease of n0 from n2.
        RunPlan(1.0, "n0", 60.0, 60.0, bounds=Bounds()),
        Incident(5.0, "n1", Kind.CUT_OFF_HOLDER),
        service(6.0, "n1", 2),
        Incident(8.5, "n1", Kind.KILL_BOTH),
        service(9.0, "n2", 2),
    ),
)
def _(patch: Patch) -> None:
    shipped = lifecycle.wait_for_earlier_work
    wait_for_runs, waiting = earlier_work.wait_for_runs, {}

    def remember(attempt, permitted):
        waiting[permitted.held.tenure] = permitted.held
        return shipped(attempt, permitted)

    def wait(session: Session, role: str, tenure: Tenure, **options) -> Wait:
        found = wait_for_runs(session, role, tenure, **options)
        waiting[tenure].confirm(session, options["deadline"])
        return found

    patch.setattr(lifecycle, "wait_for_earlier_work", remember)
    patch.setattr(earlier_work, "wait_for_runs", wait)


def reboot(at_s: float, *nodes: str) -> list[Incident]:
    return [Incident(at_s, node, kind) for node in nodes for kind in (Kind.CRASH, Kind.RESTART)]


def _after_reboot(patch: Patch, change: str) -> None:
    """Let a voter apply the rest of an SQL update to the leases of an earlier boot."""
    shipped = leases._save_remainders

    def save(db) -> None:
        db.execute(f"UPDATE lease SET {change} AND boot != ?", (leases.boot_id(),))
        shipped(db)

    patch.setattr(leases, "_save_remainders", save)


_REBOOTS_UNDER_A_COMMAND = plan_of(
    RunPlan(1.0, "n0", 60.0, 60.0, bounds=LONG_BOUNDS),
    Incident(5.0, "n0", Kind.PART, ("n0",)),
    *reboot(6.0, "n1", "n2"),
    service(7.0, "n1"),
)


@_breaks(Bug.REBOOT_FORGETS, "R2", _REBOOTS_UNDER_A_COMMAND)
def _(patch: Patch) -> None:
    _after_reboot(patch, "lasts_s = 0 WHERE role != ''")


@_breaks(Bug.REBOOT_TAKES_TIME, "R2", _REBOOTS_UNDER_A_COMMAND)
def _(patch: Patch) -> None:
    _after_reboot(patch, "lasts_s = max(0, lasts_s - 15) WHERE 1")


@_breaks(Bug.AGES_TOO_FAST, "R2", _REBOOTS_UNDER_A_COMMAND)
def _(patch: Patch) -> None:
    sql = "UPDATE lease SET lasts_s = 0 WHERE at_ms + 5000 <= ?"
    patch.setattr(leases, "age", lambda db: db.execute(sql, (leases._now_ms(),)))


def under_a_bound(*steps: RunPlan | Incident, slot: str = "") -> Schedule:
    """The command on n0 runs until about 40 s. As n1 is slow, n3 learns by 15 s only a common bound."""
    return plan_of(
        Incident(0.5, "n0", Kind.UNLINK, ("n3", "n4")),
        Incident(1.0, "n1", Kind.REPLACE, ("n0", "n1", "n2")),
        RunPlan(4.5, "n0", 60.0, 60.0, slot=slot, bounds=Bounds()),
        Incident(8.0, "n0", Kind.PART, ("n0",)),
        Incident(8.5, "n1", Kind.REPLACE, ("n3",)),
        Incident(8.4, "n4", Kind.CRASH),
        *steps,
        shape="5",
    )._replace(slow_voters=("n1",))


RECALLED = Incident(21.0, "n3", Kind.RECALL), RunPlan(22.0, "n3", wait=True)


@_breaks(Bug.REBOOT_FORGETS_OLDER, "R2", under_a_bound(*reboot(16.0, "n3"), *RECALLED))
def _(patch: Patch) -> None:
    _after_reboot(patch, "lasts_s = 0 WHERE role = ''")


@_breaks(
    Bug.REBOOT_REVIVES,
    "T5",
    plan_of(
        # Slow voters make the change record a bound for all roles.
        RunPlan(1.0, "n0", 3.0, role="nightly", bounds=LONG_BOUNDS, heartbeats=False),
        Incident(2.0, "n1", Kind.REPLACE, ("n0", "n1", "n2")),
        service(35.0, "n0", 3, heartbeats=False),
        service(36.0, "n1", 3, seconds=1.0),
        *reboot(37.0, "n2"),
        Incident(39.0, "n0", Kind.CRASH),
        shape="5",
    )._replace(has_direct_way=True, due=(39.0, 42.5), slow_voters=("n2", "n3", "n4")),
)
def _(patch: Patch) -> None:
    patch.setattr(leases, "age", lambda db: None)
    patch.setattr(leases, "_last_times", lambda db, boot: {})


@_breaks(Bug.ENDS_RECALLED, "R2", DIRECTED["a_new_holder_does_not_wait"])
def _(patch: Patch) -> None:
    shipped = leases.age

    def age(db: LedgerDb) -> None:
        """Ends a lease after any later term, and not only after a release."""
        has_later_term = "term < (SELECT confirmed_term FROM register WHERE role = lease.role)"
        db.execute(f"UPDATE lease SET lasts_s = 0 WHERE {has_later_term}")
        shipped(db)

    patch.setattr(leases, "age", age)


@_breaks(
    Bug.EARLIEST_LEASE,
    "T3",
    plan_of(
        # The voter on n1 misses all leases, and the taker hears only n1 and n2.
        Incident(0.5, "n0", Kind.UNLINK, ("n1",)),
        service(1.0, "n0", slot="monday"),
        RunPlan(5.0, "n1", slot="tuesday", wait=True, takes_over=True),
    ),
)
def _(patch: Patch) -> None:
    _mislead_taker(patch, lambda found: [min(found, key=lambda lease: lease.term)])


@_breaks(
    Bug.POLL_IGNORES_OLDER,
    "T3",
    under_a_bound(RunPlan(16.0, "n3", slot="tuesday", takes_over=True), slot="monday"),
)
def _(patch: Patch) -> None:
    _mislead_taker(patch, _without_older)


_breaks(
    Bug.CHANGE_DROPS_OLDER,
    "R2",
    under_a_bound(Incident(15.0, "n4", Kind.RESTART), Incident(16.0, "n3", Kind.REPLACE, ("n4",)), *RECALLED),
)(changes.the_bound_of_an_earlier_change_is_dropped)

_breaks(Bug.CHANGE_ASKS_ONE, "R2", changes.under_a_command(11))(changes.one_voter_lists_the_leases)


@_breaks(Bug.HANDOVER_IGNORES_OLDER, "R2", under_a_bound(*RECALLED))
def _(patch: Patch) -> None:
    shipped = earlier_work.wait_for_runs
    patch.setattr(
        earlier_work,
        "wait_for_runs",
        lambda session, *rest, **options: shipped(_Misled(session, _without_older), *rest, **options),
    )


@_breaks(
    Bug.NO_MARK, "T2", plan_of(RunPlan(1.0, "n0", keep=True), service(3.0, "n1"))._replace(ends_vacant=False)
)
def _(patch: Patch) -> None:
    for module in ("takeover", "waiting.seats", "acquiring.candidacy"):
        patch.setattr(f"polity_cli.roles.run.{module}.may_expire", lambda tenure: tenure.holder is not None)


@_breaks(
    Bug.NEEDS_A_LEASE,
    "T4",
    plan_of(RunPlan(1.0, "n0", stalls=(Stall("renew", 5.0),)), Incident(3.0, "n0", Kind.CRASH))._replace(
        has_survivor=True
    ),
)
def _(patch: Patch) -> None:
    patch.setattr(takeover, "first_lease_s", lambda bounds: inf)


@_breaks(
    Bug.ONE_VOTER,
    "T3",
    plan_of(
        # The voter on n1 misses the renewals.
        service(1.0, "n0", slot="monday"),
        Incident(3.0, "n0", Kind.UNLINK, ("n1",)),
        RunPlan(20.0, "n1", slot="tuesday", takes_over=True),
    ),
)
def _(patch: Patch) -> None:
    _mislead_taker(patch, lambda found: [min(found, key=lambda lease: lease.left_s)])


@_breaks(
    Bug.CONFIRMS_FIRST,
    "R2",
    plan_of(
        RunPlan(1.0, "n0", 60.0, 60.0, bounds=Bounds(), stalls=(Stall("renew", 27.0),)), service(2.0, "n1")
    ),
)
def _(patch: Patch) -> None:
    shipped = HeldRole.confirm

    def confirm(self: HeldRole, session: Session, deadline) -> Tenure:
        before = session.who(self.spec.role, deadline=deadline).tenure
        after = shipped(self, session, deadline)
        return before or after

    patch.setattr(HeldRole, "confirm", confirm)


@_breaks(
    Bug.DEADLINE_FROM_ANSWER,
    "R2",
    plan_of(
        service(1.0, "n0", stalls=(Stall("who", 4.5, 5.0, is_after=True),)),
        service(2.0, "n1"),
        Incident(7.0, "n0", Kind.PART, ("n0",)),
    ),
)
def _(patch: Patch) -> None:
    shipped = Holder.on_answer
    patch.setattr(Holder, "on_answer", lambda self, _, answer, now_s: shipped(self, now_s, answer, now_s))
