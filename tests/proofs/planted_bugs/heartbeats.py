"""Bugs in the leases that agents renew in memory. Each is planted in the shipped code, and found by runs."""

from math import inf

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import bound, events, handler, heartbeats, leases
from polity_cli.core.voter.bound import KeptLease
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.wire import codec
from polity_cli.roles.run.holding import confirmer
from tests.proofs.planted_bugs.checks import RandomRuns, Runs
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.heartbeats import (
    FIVE,
    THREE,
    at_all,
    in_trouble,
    new_agents,
    on_stalled_disks,
    power_cut,
    replace,
    stalls,
    through_a_change,
    with_agents,
)
from tests.proofs.simulation.runs.plan import Incident, Kind, Lag, without_lease_lists
from tests.proofs.simulation.runs.takeover_bugs import service

TROUBLE, CHANGES, DISKS, CUTS = map(RandomRuns, (in_trouble, through_a_change, on_stalled_disks, power_cut))
_HOLDER = service(1.0, "n0", 5, seconds=14.0)
_VOTES = m.Accept, m.Stand, m.Announce


def _cut_off_at(at_s, *steps, breaks="R2", **options):
    """The holder's first lease is long over when it is cut off. Only the judge of overlaps looks."""
    waiter = service(at_s + 0.1, "n1", 5, seconds=1.0)
    cut = Incident(at_s, "n0", Kind.PART, ("n0",))
    return Runs(with_agents(_HOLDER, cut, *steps, waiter, probe_s=inf, **options), breaks)


def _unheard(*steps, lease_s=10, breaks="B1", **options):
    """Of the voters n1 to n3, n3 never hears from the holder."""
    start = replace(0.5, "n1", "n1", "n2", "n3"), Incident(3.0, "n0", Kind.UNLINK, ("n3", "n4"))
    holder = service(4.0, "n0", lease_s, seconds=26.0)
    return Runs(with_agents(*start, holder, *steps, shape="5", **options), breaks)


def _under_one_lease_for_all(other_at_s, other_s):
    """The change of the voters hands on only the lease of VOTER_LIST. n3 keeps beats for another role."""
    return _unheard(
        without_lease_lists("n1", "n2"),
        replace(10.6, "n4", "n3"),
        service(other_at_s, "n3", 10, role="other", seconds=other_s),
        lease_s=20,
    )


# The holder


@bug(
    Runs(
        with_agents(
            # n1 keeps a beat, and then votes for the recall. n2 misses that, and gets the beat late.
            replace(0.5, "n1", "n1", "n2", "n3"),
            service(4.0, "n0", 60, seconds=99.0),
            Incident(29.0, "n0", Kind.UNLINK, ("n3", "n4")),
            Incident(29.0, "n0", Kind.PAUSE),
            Incident(40.0, "n0", Kind.RESUME),
            Lag(29.0, 50.0, (m.Renew, m.Read), ("n1", "n2"), sender="n0"),
            Lag(29.0, 50.0, (m.Beat,), ("n2",), 5.0),
            Lag(29.0, 50.0, _VOTES, ("n0", "n2")),
            Lag(29.0, 50.0, (m.AskLease,), ("n1",)),
            Incident(41.0, "n4", Kind.RECALL),
            service(41.5, "n4", 5, seconds=1.0),
            Incident(46.0, "n0", Kind.PART, ("n0",)),
            shape="5",
            probe_s=inf,
        ),
        "R2",
    )
)
def one_heartbeat_confirms(patch):
    patch.setattr(confirmer, "range", lambda count: range(1), raising=False)


# Keeping a beat


@bug(Runs(with_agents(service(1.0, "n0", 10, seconds=80.0), *stalls(8.0, THREE, 70.0)), "B1"), DISKS)
def a_beat_ignores_the_bound(patch):
    shipped = HeartbeatVoter._is_covered

    def is_covered(self, lease, is_recorded, view, now_ms):
        return shipped(self, lease, is_recorded, view, now_ms) or (is_recorded and lease in view.notes)

    patch.setattr(HeartbeatVoter, "_is_covered", is_covered)


@bug(Runs(with_agents(_HOLDER, *stalls(1.2, THREE, 9.0)), "B1"), TROUBLE)
def a_beat_needs_no_note(patch):
    shipped = HeartbeatVoter._is_covered
    patch.setattr(HeartbeatVoter, "_is_covered", lambda *arguments: shipped(*arguments) or True)


@bug(_unheard(replace(17.0, "n3", "n3", "n4")), CHANGES)
def a_beat_ignores_the_epoch(patch):
    shipped = HeartbeatVoter._answer

    def answer(self, reader, heartbeat, serial_entries):
        reply = shipped(self, reader, heartbeat, serial_entries)
        verdicts = bytes(
            lease in self._view.notes and self._view.is_current[lease] for lease in heartbeat.leases
        )
        return (
            reply if reply.epoch == heartbeat.epoch else reply._replace(epoch=heartbeat.epoch, kept=verdicts)
        )

    patch.setattr(HeartbeatVoter, "_answer", answer)


@bug(
    Runs(
        with_agents(
            _HOLDER,
            Lag(5.0, 30.0, _VOTES, ("n0",)),
            Incident(6.0, "n1", Kind.TRANSFER, ("n1",)),
            service(6.5, "n1", 5, seconds=1.0),
            probe_s=float("inf"),  # or the judge of leases may see the bug before the overlap is judged
        ),
        "R2",
    ),
)
def a_beat_ignores_a_later_tenure(patch):
    patch.setattr(heartbeats, "_may_be_kept", lambda lease, register: True)


@bug(
    Runs(
        with_agents(
            # The holder starts in the joint epoch. The short lease of the change replaces the bound late.
            replace(0.5, "n1", "n1", "n2", "n3"),
            service(3.0, "n1", 2, role="other", seconds=5.0),
            Lag(4.0, 20.0, (m.ListLeases,), FIVE),
            Lag(4.0, 20.0, (m.Renew,), FIVE, 15.0, sender="n4"),
            replace(4.5, "n4", "n1", "n2"),
            service(9.0, "n0", 10, seconds=20.0),
            shape="5",
        ),
        "B1",
    ),
)
def beats_are_kept_in_a_joint_epoch(patch):
    for module in (heartbeats, leases, confirmer):
        patch.setattr(module, "is_joint_epoch", lambda epoch: False)


# Agents that end and start


@bug(_cut_off_at(9.0, *new_agents(9.0, THREE[1:])), TROUBLE)
def a_starting_agent_trusts_the_rows(patch):
    _after_adopting(patch, lambda note, bound_ms: 0)


@bug(_cut_off_at(9.0, *new_agents(9.0, THREE[1:]), breaks="T5", due=(9.0, 15.5)), CUTS)
def a_starting_agent_answers_with_the_bound(patch):
    _after_adopting(patch, lambda note, bound_ms: bound_ms)


@bug(
    _cut_off_at(
        9.0,
        service(1.0, "n1", 20, role="other", seconds=30.0),
        *(step for at_s in range(10, 30, 3) for step in new_agents(at_s, ("n2",))),
        breaks="T5",
        due=(9.0, 17.0),
    )
)
def restarts_of_an_agent_add_up(patch):
    _after_adopting(patch, lambda note, bound_ms: min(note.left_ms, bound_ms))


def _after_adopting(patch, left_ms):
    shipped = HeartbeatVoter.adopt

    def adopt(self, writer, reader):
        shipped(self, writer, reader)
        notes, bound_ms = writer.in_memory_leases()
        self.memory.kept = {
            it.role: KeptLease(it, heartbeats._now_ms() + left_ms(it, bound_ms)) for it in notes
        }

    patch.setattr(HeartbeatVoter, "adopt", adopt)


@bug(_cut_off_at(9.0, *at_all(9.0, THREE, Kind.STOP_AGENT)), TROUBLE)
def a_note_goes_without_its_rest(patch):
    shipped = leases.change_notes

    def change_notes(db, change):
        return shipped(db, change._replace(ended=[it._replace(left_ms=0) for it in change.ended]))

    patch.setattr(leases, "change_notes", change_notes)


# Reading notes and bound


@bug(_cut_off_at(9.0, *at_all(9.0, THREE, Kind.KILL_AGENT)), TROUBLE)
def a_process_without_the_memory_ignores_notes(patch):
    shipped = bound.resolve_notes

    def resolve_notes(rows, kept, now_ms):
        return shipped(rows, {it.role: KeptLease(it, 0) for it in bound.notes(rows)} | dict(kept), now_ms)

    patch.setattr(bound, "resolve_notes", resolve_notes)


@bug(Runs(with_agents(_HOLDER, Lag(6.0, 30.0, (m.Beat,), THREE)), "B1"), TROUBLE)
def a_note_hides_later_renewals(patch):
    shipped = bound.resolve_notes

    def resolve_notes(rows, kept, now_ms):
        noted = {(it.role, it.term) for it in bound.notes(rows)}
        return shipped({name: it for name, it in rows.items() if (name, it[1]) not in noted}, kept, now_ms)

    patch.setattr(bound, "resolve_notes", resolve_notes)


@bug(
    Runs(
        with_agents(service(1.0, "n0", 20, seconds=24.0), service(1.0, "n1", 5, role="other", seconds=19.5)),
        "B1",
    ),
    TROUBLE,
)
def the_bound_goes_with_any_note(patch):
    shipped = leases.change_notes

    def change_notes(db, change):
        is_noted = shipped(db, change)
        if change.ended and (real := bound.lowered(leases._notes_and_bound(db))):
            with db.transaction():
                leases._save(db, real)
        return is_noted

    patch.setattr(leases, "change_notes", change_notes)


# Changes of the voters


@bug(_unheard(replace(17.0, "n3", "n3", "n4"), breaks="B"), CHANGES)
def a_list_ignores_the_notes(patch):
    patch.setattr(leases, "running", _running_without_notes(leases.running))


def _running_without_notes(shipped):
    def running(db, memory):
        over = bound.LeaseMemory()
        over.kept = {it.role: KeptLease(it, 0) for it in leases.noted(db)[0]}
        return shipped(db, over)

    return running


@bug(
    _unheard(
        replace(17.0, "n3", "n3", "n4"), service(18.0, "n4", 3, seconds=1.0), breaks="T5", due=(18.0, 29.0)
    ),
    CUTS,
)
def a_list_counts_the_bound(patch):
    shipped = leases.running

    def running(db, memory):
        whole = m.RunningLease(VOTER_LIST, "any", 0, leases.noted(db)[1])
        return [*(it for it in shipped(db, memory) if it.role != VOTER_LIST), *[whole][: whole.left_ms]]

    patch.setattr(leases, "running", running)


@bug(
    Runs(
        with_agents(
            # The second slow commit of n1 has the entry and the list. Meanwhile n1 keeps a late beat.
            service(1.0, "n0", 20, seconds=26.0),
            Lag(14.0, 16.0, (m.Beat,), ("n1",), 8.0),
            *stalls(14.0, ("n1",), 12.0, "5"),
            replace(14.2, "n2", "n0", "n2"),
        ),
        "B3",
    ),
    CHANGES,
)
def a_list_shares_the_commit_of_its_epoch(patch):
    def answer_all(self, messages, reply_bytes):
        queries = [codec.decode_with_serials(message, 2 * reply_bytes) for message in messages]
        if any(isinstance(query, m.ListRoles | m.ListBallots) for query, _ in queries):
            return handler.respond_to_all(self._ledger, queries, reply_bytes)
        return shipped(self, messages, reply_bytes)

    shipped = events.Voter.answer_all
    patch.setattr(events.Voter, "answer_all", answer_all)


@bug(_under_one_lease_for_all(4.0, 20.0))
def the_lease_of_a_change_vanishes_under_the_bound(patch):
    """As if the bound had the term of a real lease."""
    shipped = leases.replaces
    patch.setattr(leases, "replaces", lambda lease, term, left_ms: shipped(lease, max(0, term), left_ms))


@bug(_under_one_lease_for_all(15.0, 9.0))
def a_new_bound_forgets_the_real_lease(patch):
    shipped = bound.raised

    def raised(rows, least_ms):
        return (row := shipped(rows, least_ms))._replace(node=str(row.left_ms))

    patch.setattr(bound, "raised", raised)


@bug(_under_one_lease_for_all(15.0, 3.0))
def the_real_lease_goes_with_the_bound(patch):
    shipped = bound.lowered
    patch.setattr(bound, "lowered", lambda rows: (real := shipped(rows)) and real._replace(left_ms=0))


# The point of it all


@bug(Runs(with_agents(_HOLDER._replace(is_healthy=True), *stalls(6.0, THREE, 7.0)), "B4"), DISKS)
def no_heartbeat_is_kept(patch):
    patch.setattr(heartbeats, "_may_be_kept", lambda lease, register: False)
