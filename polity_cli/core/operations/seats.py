"""Implements seats, which allow several nodes to hold a role at once.

A seat is an ordinary role: seat 1 is ROLE itself, and the others are `ROLE#2`, `ROLE#3` and so on. Each
caller uses only its first N seats. So callers need not agree on N, and the highest N limits them all.
"""

from collections.abc import Container, Sequence
from typing import NamedTuple

from polity_cli.core.client import queries
from polity_cli.core.client.explain import gone_word, manual_release_hint, paused, recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, MAX_SEATS, PAUSED, VACANT, Tenure, check_role
from polity_cli.core.operations.holder_notes import add_holder_note
from polity_cli.errors import BadInput, Busy, LostElection, NotFounded
from polity_cli.hints import Hint
from polity_cli.system.clock import Deadline


class Seat(NamedTuple):
    """One seat of a role. `role` is the seat's name in the voters' spelling."""

    number: int
    role: str
    tenure: Tenure


class Seating(NamedTuple):
    """The first N seats of `role`, and the held seats above N, as far as the voters have listed them."""

    role: str
    seats: list[Seat]
    above: Sequence[Seat] = ()

    @property
    def held(self) -> list[Seat]:
        return [seat for seat in self.seats if not seat.tenure.is_vacant]

    @property
    def is_paused(self) -> bool:
        """Whether seat 1 is paused, which pauses all seats."""
        return self.seats[0].tenure.is_paused

    def note_on_others(self) -> str:
        """Return a note if another process allows more holders, or else an empty string."""
        if not self.above:
            return ""
        seat = self.above[-1]
        return (
            f"{seat.tenure.holder} holds {seat.role}, so another process allows more than {len(self.seats)} "
            f"holders of {self.role}; the highest limit applies"
        )


def check_seats(role: str, seats: int, slot: str = "") -> None:
    """Raise BadInput unless `role` can have this many seats, and be used with this slot."""
    check_role(role)
    if type(seats) is not int or not 1 <= seats <= MAX_SEATS:
        raise BadInput(
            f"a role cannot have {seats!r} holders at once", hint=f"use a whole number from 1 to {MAX_SEATS}"
        )
    if seats > 1 and slot:
        raise BadInput(
            "a slot is used once, so it cannot have several holders",
            hint=Hint("use either a slot or --max", for_library="pass either slot or max"),
        )
    if (excess := len(seat_name(role, seats).encode()) - MAX_ROLE_BYTES) > 0:
        unit = "byte" if excess == 1 else "bytes"
        raise BadInput(
            f"the role name is too long to add the seat number #{seats}",
            hint=f"shorten the name by {excess} {unit}",
        )


def seat_name(role: str, number: int) -> str:
    return role if number == 1 else f"{composed(role)}#{number}"


def split_seat(name: str) -> tuple[str, int]:
    """Return the role of which `name` is a seat, and the seat's number."""
    role, _, suffix = name.rpartition("#")
    if role and suffix in map(str, range(2, MAX_SEATS + 1)):
        return role, int(suffix)
    return name, 1


def role_of_seat(seat: str, roles: Container[str]) -> str:
    """Return the role of a seat. A name among the known `roles` is a role itself, even if it ends in `#2`."""
    if seat in roles:
        return seat
    role, _ = split_seat(seat)
    return role


def seat_names(session: Session, role: str, seats: int, deadline: Deadline) -> list[str]:
    """Return the names under which the voters know the first seats of a role."""
    return [session.names.name_of(seat_name(role, n), deadline=deadline) for n in range(1, seats + 1)]


def read_seats(session: Session, role: str, names: Sequence[str], deadline: Deadline) -> Seating:
    """Read the seats with these `seat_names` from a quorum in one list query. Raises query errors."""
    voter_list = session.voter_list(deadline=deadline)
    stem = composed(role)
    # In byte order, all seats come before ROLE$.
    listed = queries.list_holders(session.voters, voter_list, deadline=deadline, until=f"{stem}$")
    session.records.follow(voter_list)
    tenures, unsettled = listed or ({}, names)
    result = []
    for number, name in enumerate(names, 1):
        is_listed = name not in unsettled and name == seat_name(stem, number)
        tenure = tenures.get(name, VACANT) if is_listed else session.tenure_of(name, deadline=deadline)
        result.append(Seat(number, name, tenure))
    others = ((number, seat_name(role, number)) for number in range(len(names) + 1, MAX_SEATS + 1))
    above = [
        Seat(n, name, tenures[name])
        for n, name in others
        if tenures.get(name, VACANT).holder not in (None, PAUSED)
    ]
    return Seating(role, result, above)


def seats_to_request(session: Session, role: str, names: Sequence[str], deadline: Deadline) -> Seating:
    """Call `read_seats`, but treat all seats as vacant if the cluster is not bootstrapped yet."""
    try:
        return read_seats(session, role, names, deadline)
    except NotFounded:
        return Seating(role, [Seat(number, name, VACANT) for number, name in enumerate(names, 1)])


def all_held(
    session: Session,
    seating: Seating,
    *,
    takes_over: bool = False,
    refusal: str | None = None,
    alternative: str | None = None,
) -> LostElection | Busy:
    """Return the error for when all seats are taken.

    `takes_over` means that the caller takes over expired leases itself, so that a dead `polity run` process
    needs no operator. For `refusal` see `Outcome`. `alternative` is another way to replace a dead holder.
    """
    role = seating.role
    held = seating.held
    if seating.is_paused:
        return paused(role, seating.seats[0].tenure)
    text = f"all {len(seating.seats)} seats of {role} are taken"
    others = [seat for seat in held if seat.tenure.holder != session.node]
    if not others:
        busy = Busy(
            text + Hint(" by runs", for_library=" by blocks or runs") + f" on {session.node}",
            hint=Hint(
                "use --wait to wait for a free seat (one of the role's places for a holder)",
                for_library="pass wait=True to wait for a free seat (one of the role's places for a holder)",
            ),
        )
        return _with_holder_notes(busy, session, held)
    members = session.last_members or session.members()
    gone = [seat for seat in others if gone_word(seat.tenure, members)]
    text += f": {', '.join(str(seat.tenure.holder) for seat in held)}"
    for seat in gone:
        text += f"; {seat.tenure.holder} holds {seat.role}{gone_word(seat.tenure, members)}"
    stuck = [seat for seat in gone if not (takes_over and seat.tenure.kind.expires)]
    _, name, tenure = (stuck or others)[0]
    assert tenure.holder is not None
    hint = ""
    if stuck and tenure.kind.forbids_take_over:
        hint = refusal or manual_release_hint(name, tenure)
    elif stuck:
        hint = refusal or f"if {tenure.holder} is permanently down, run `{recall_command(name, tenure)}`"
        if alternative:
            hint += f". {alternative}"
    lost = LostElection(text, holder=tenure.holder, term=tenure.term, is_gone=bool(stuck), hint=hint)
    return _with_holder_notes(lost, session, held)


def _with_holder_notes(error: LostElection | Busy, session: Session, held: list[Seat]) -> LostElection | Busy:
    for seat in held:
        add_holder_note(error, session, seat.role, seat.tenure)
    return error


def note_on_quorum(session: Session, role: str, seats: int) -> str:
    """Return a warning if rebooting all holders at once could lose the quorum, or ""."""
    voter_set = session.voter_list().current
    if seats <= voter_set.n - voter_set.q:
        return ""
    return (
        f"{seats} nodes may hold {role} at once, "
        f"but only {voter_set.n - voter_set.q} of {voter_set.n} voters may fail: if "
        "all holders reboot together, the cluster may lose its quorum until they are back"
    )
