"""Implements `polity who`, which shows the holder and the standbys of a role.

`waiting` lists the standbys.
"""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Options, cached_option, max_option, with_options
from polity_cli.cli.common.results import FROM_LEDGER, holder_and_term, holder_status, seats_as_json, sentence
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.roles.blocked import note_on_block
from polity_cli.cli.roles.decision import decide
from polity_cli.core.client.addresses import contacts, no_contact
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.explain import never_held, paused, why_vacant
from polity_cli.core.client.local import known_tenure, stored_name
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.places import ASKER
from polity_cli.core.consensus.tenure import PAUSED, Tenure
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.holder_notes import holder_note, note_in_ledger
from polity_cli.core.operations.seats import Seat, Seating, check_seats, read_seats, seat_name, seat_names
from polity_cli.core.operations.waiters import has_voting_ledger
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import NoQuorum, PolityError, RoleTaken, RoleUnfilled, SerfError, Unfit
from polity_cli.system.clock import Deadline
lazy from polity_cli.monitoring.view.queues import read_queue_view
lazy from polity_cli.monitoring.view.standbys import waiting
lazy from polity_cli.roles.run import halts

_MIN_QUEUE_S = 0.25
"""The minimum wait for the standby list. The quorum's own response time, often 1 ms, is too short."""
_MAX_QUEUE_S = 1.0
"""The maximum wait for the standby list, because a voter may be slow or down."""
_UNKNOWN = {
    **holder_and_term(None),
    "source": "quorum",
    "slot": None,
    "is_paused": None,
    "holder_status": None,
    "halt": None,
    "waiting": None,
}


@click.command(
    short_help="Show the holder of a role, and its standbys.",
    cls=Command,
    exits=(2, 3, 4, 5, 7, 8, 130),
    meanings={3: "with --self: another node holds the role"},
    example='ssh -- "$(polity who -q primary)" uptime',
)
@click.argument("role")
@max_option
@cached_option
@click.option("-q", "--quiet", is_flag=True, help="Print only the holder's name.")
@click.option("--address", is_flag=True, help="Print only the holder's IP address in Serf.")
@click.option(
    "--self",
    "is_self",
    is_flag=True,
    help="Succeed only if this node holds ROLE. With -q, print only errors.",
)
@with_options
def who(
    role: str, seats: int, cached: bool, quiet: bool, address: bool, is_self: bool, options: Options
) -> int:
    """Show which node holds ROLE, as confirmed by a quorum, and which nodes are standbys.

    The command exits with status 0 if a node holds ROLE. If ROLE is vacant or paused, it exits with status 4
    and prints nothing to stdout. Standbys are printed to stderr unless stdout is a terminal; in scripts, use
    --json to read them. With --max, the command prints a line for each held seat, and exits with status 4 if
    all seats are vacant.
    """
    check_seats(role, seats)
    if is_self and (cached or address):
        raise click.UsageError(f"--self and {'--cached' if cached else '--address'} cannot be used together")
    quiet = quiet or address
    with open_invocation("who", options) as invocation:
        if not cached:
            invocation.connect(reads_start_times=_is_on_terminal() and not (quiet or options.as_json))
        if seats > 1:
            answer = _answer_for_seats(invocation, role, seats, cached=cached, quiet=quiet, address=address)
        else:
            answer = _read_ledger(invocation, role, quiet) if cached else _ask_quorum(invocation, role, quiet)
            if address or options.as_json:
                answer = _with_contact(invocation, answer, cached=cached, is_required=address)
            answer = answer._replace(data={**answer.data, "seats": None})
        return _report_for_self(invocation, role, answer, quiet) if is_self else invocation.report(answer)


def _report_for_self(invocation: Invocation, role: str, answer: Answer, quiet: bool) -> int:
    """Print the answer for --self, which is an error unless this node is one of the holders."""
    node = invocation.session.node
    seats = answer.data["seats"]
    holders = [seat["holder"] for seat in seats] if isinstance(seats, list) else [answer.data["holder"]]
    if answer.error is None and node not in holders:
        answer = answer._replace(error=RoleTaken(f"this node, {node}, does not hold {role}"))
    if not quiet:
        return invocation.report(answer)
    is_routine = isinstance(answer.error, RoleTaken | RoleUnfilled)
    return invocation.report(answer._replace(text="", note=""), is_error_shown=is_routine)


def _answer_for_seats(
    invocation: Invocation, role: str, count: int, *, cached: bool, quiet: bool, address: bool
) -> Answer:
    """Return an answer with a line for each held seat.

    In JSON, the keys other than `seats` describe the first held seat.
    """
    try:
        seating, members, waiting, notes = _read_seats(invocation, role, count, cached=cached)
    except NoQuorum as failure:
        data = {"role": role, "outcome": "no_quorum", **_UNKNOWN, **no_contact()._asdict(), "seats": None}
        return Answer({**data, "seconds": invocation.seconds()}, error=failure)
    shown = [seat for seat in seating.held if not seat.tenure.is_paused] or seating.seats[:1]
    answers = [_describe(seat.role, seat.tenure, members, quiet=quiet, cached=cached) for seat in shown]
    if address or invocation.options.as_json:
        answers = [
            _with_contact(invocation, answer, cached=cached, is_required=address) for answer in answers
        ]
    data = {
        "role": shown[0].role,
        **answers[0].data,
        "seats": seats_as_json(seating.seats),
        "waiting": waiting,
    }
    error = next((answer.error for answer in answers if answer.error), None)
    if not seating.held:
        error = RoleUnfilled(f"all {count} seats of {role} are vacant{FROM_LEDGER if cached else ''}")
    text = "\n".join(answer.text for answer in answers if answer.text)
    answer = Answer({**data, "seconds": invocation.seconds()}, text, error)
    if not quiet:
        answer = _with_standbys(answer, waiting, separator="\n")
        answer = _with_holder_notes(answer, *notes)
        if not cached:
            tenures = {seat.role: seat.tenure for seat in seating.held}
            answer = _with_halts(answer, invocation.session, tenures)
    return answer._replace(note="\n".join(filter(None, (answer.note, seating.note_on_others()))))


def _read_seats(
    invocation: Invocation, role: str, count: int, *, cached: bool
) -> tuple[Seating, Sequence[Node], list[str] | None, list[str]]:
    """Return the seats, Serf's members unless `cached`, the nodes that stand by, and the holder notes."""
    if cached:
        _, ledger = invocation.open_ledger()
        names = [seat_name(role, number) for number in range(1, count + 1)]
        seats = [Seat(number, name, known_tenure(ledger, name)) for number, name in enumerate(names, 1)]
        notes = [note_in_ledger(ledger, seat.role, seat.tenure) for seat in seats]
        return Seating(role, seats), (), _standbys_in_ledger(ledger, role), notes
    session = invocation.session

    def ask() -> Seating:
        with invocation.admitted(Caller.OTHER):
            names = seat_names(session, role, count, invocation.deadline)
            return read_seats(session, role, names, invocation.deadline)

    seating = invocation.with_retries(ask)
    tenure = max((seat.tenure for seat in seating.seats), key=lambda tenure: tenure.kind.expires)
    notes = [holder_note(session, seat.role, seat.tenure) for seat in seating.held]
    return seating, session.members(), _waiting(session, role, tenure, Deadline(_MAX_QUEUE_S)), notes


def _with_contact(invocation: Invocation, answer: Answer, *, cached: bool, is_required: bool) -> Answer:
    """Add the holder's address and tags, and make the address the answer's text."""
    holder = answer.data["holder"]
    contact = no_contact()
    error = answer.error
    if isinstance(holder, str):
        try:
            if cached:
                with connect_to_serf(invocation.settings, invocation.options.timeout) as serf:
                    contact = contacts(serf).get(holder, contact)
            else:
                contact = invocation.session.contacts().get(holder, contact)
        except SerfError:
            if is_required:
                raise
        if is_required and contact.address is None:
            error = Unfit(
                f"{holder} holds the role, but Serf does not know that node or its address",
                hint="start the node again, or move the role with `polity transfer ROLE --to NODE`",
            )
    return answer._replace(data={**answer.data, **contact._asdict()}, text=contact.address or "", error=error)


def _read_ledger(invocation: Invocation, role: str, quiet: bool) -> Answer:
    node, ledger = invocation.open_ledger()
    tenure = known_tenure(ledger, role)
    answer = _describe(role, tenure, (), quiet=quiet, cached=True)
    note = f"from the ledger of {node}, which may be out of date" if quiet and answer.text else ""
    waiting = _standbys_in_ledger(ledger, role)
    data = {"role": role, **answer.data, "waiting": waiting, "seconds": invocation.seconds()}
    answer = answer._replace(data=data, note=note)
    if quiet:
        return answer
    return _with_holder_notes(_with_standbys(answer, waiting), note_in_ledger(ledger, role, tenure))


def _standbys_in_ledger(ledger: Ledger, role: str) -> list[str]:
    places = ledger.queue(stored_name(ledger, role)).places
    return list(dict.fromkeys(place.node for place in places if place.node not in (ASKER, PAUSED)))


def _ask_quorum(invocation: Invocation, role: str, quiet: bool) -> Answer:
    session = invocation.session
    decision = decide(invocation, Purpose.QUERY, role, session.who)
    tenure = decision.outcome.tenure
    if decision.error is not None or tenure is None:
        return decision.answer(_UNKNOWN)
    answer = _describe(role, tenure, session.last_members, quiet=quiet, cached=False)
    waiting = None
    if invocation.options.as_json or not (quiet or tenure.is_unused):
        # The voter that is asked may be slow or down, so wait only as long as the quorum took.
        timeout_s = min(max(decision.seconds, _MIN_QUEUE_S), _MAX_QUEUE_S)
        waiting = _waiting(session, role, tenure, invocation.deadline.within(timeout_s))
    answer = decision._replace(error=answer.error).answer({**answer.data, "waiting": waiting}, answer.text)
    answer = _with_standbys(answer, waiting)
    if quiet:
        return answer
    answer = _with_holder_notes(answer, holder_note(session, role, tenure))
    answer = _with_halts(answer, session, {role: tenure})
    block = note_on_block(session, role, tenure.holder, invocation.deadline)
    return answer._replace(note="\n".join(filter(None, (answer.note, block))))


def _waiting(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> list[str] | None:
    """Return the nodes that stand by, or None if that is unknown.

    An elected role rarely has standbys, so other voters are asked only if a run holds the role.
    """
    with suppress(PolityError):  # the holder is known, and that is the answer
        if not (tenure.kind.needs_process or has_voting_ledger(session, deadline)):
            return None
        name = session.name_of(role, deadline=deadline)
        view = read_queue_view(session, name, deadline)
        if name in view.queues:
            return waiting(view, name)
    return None


def _with_standbys(answer: Answer, waiting: Sequence[str] | None, separator: str = "; ") -> Answer:
    """Add the standbys to the answer.

    They go to stderr unless stdout is a terminal, because a script may search stdout for a node's name.
    """
    if not waiting:
        return answer
    text = f"waiting: {printable(', '.join(waiting))}"
    if answer.text and _is_on_terminal():
        return answer._replace(text=f"{answer.text}{separator}{text}")
    return answer._replace(note=text)


def _with_holder_notes(answer: Answer, *notes: str) -> Answer:
    """Add the start times and reasons, but only on a terminal, because a reason may contain a node's name."""
    if not (answer.text and _is_on_terminal()):
        return answer
    return answer._replace(text="\n  ".join([answer.text, *(printable(note) for note in notes if note)]))


def _with_halts(answer: Answer, session: Session, tenures: Mapping[str, Tenure]) -> Answer:
    """Add a note for each seat that its holder keeps after a failure."""
    found = halts.ask_for_halts(session, tenures)
    notes = [
        printable(f"{halts.describe_halt(halt, tenures[seat])}; {halts.halt_hint(halt, tenures[seat])}")
        for seat, halt in found.items()
    ]
    data = {**answer.data, "halt": next((halt.why for halt in found.values()), None)}
    return answer._replace(data=data, note="\n".join(filter(None, (answer.note, *notes))))


def _is_on_terminal() -> bool:
    return sys.stdout is not None and sys.stdout.isatty()


def _describe(role: str, tenure: Tenure, members: Sequence[Node], *, quiet: bool, cached: bool) -> Answer:
    """Return the answer for a known tenure. A vacant role is an error."""
    caveat = FROM_LEDGER if cached else ""
    data = {
        "outcome": "vacant" if tenure.is_vacant else "held",
        **holder_and_term(tenure),
        "source": "ledger" if cached else "quorum",
        "slot": tenure.slot or None,
        "is_paused": tenure.is_paused,
        "holder_status": holder_status(tenure, members),
        "halt": None,
    }
    if tenure.is_paused:  # a script must not mistake the pause marker for a node name
        error = RoleUnfilled(f"{sentence(role, tenure)}{caveat}", hint=paused(role, tenure).hint)
        return Answer({**data, "outcome": "vacant", "holder": None}, error=error)
    if tenure.holder is not None:
        return Answer(data, tenure.holder if quiet else f"{sentence(role, tenure, members)}{caveat}")
    if tenure.is_unused:
        return Answer(data, error=never_held(role, caveat, is_forgotten=tenure.is_forgotten))
    return Answer(data, error=RoleUnfilled(f"{sentence(role, tenure)}{caveat}", hint=why_vacant(role)))
