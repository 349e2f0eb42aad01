"""Builds the errors of a run whose role is held by another node or process."""

from collections.abc import Mapping

from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.holder_notes import add_holder_note
from polity_cli.core.operations.seats import Seating, all_held
from polity_cli.core.wire.report import Halt
from polity_cli.errors import BadInput, Busy, LostElection
from polity_cli.hints import ANOTHER_RUN, Hint
from polity_cli.roles.run.halts import ask_for_halts, describe_halt, halt_hint
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.shell import shell_word


class HolderInDoubt(LostElection):
    """The holder may be dead, or may not use this job's slot, so even a job without --wait retries."""


class Halted(LostElection):
    """The holder keeps the role after a failure (`halts.py`), so an operator has to act."""


def lost_election_error(
    session: Session, spec: RunSpec, outcome: Outcome, kind: type[LostElection] = LostElection
) -> LostElection:
    """Return the error for a job whose role is held by another node according to `outcome`."""
    lost = outcome._replace(verdict=Verdict.LOST)
    error = error_of((Purpose.ELECT, spec.role), lost, session.voter_list(), session.last_members)
    assert isinstance(error, LostElection)
    assert outcome.tenure is not None
    if outcome.tenure.is_paused:
        return error
    if kind is LostElection and (halted := _halted_error(session, {spec.role: outcome.tenure})):
        return add_holder_note(halted, session, spec.role, outcome.tenure)
    # A dead holder requires an operator, unless this job will take over automatically.
    needs_help = error.is_gone and not (spec.takes_over and outcome.tenure.kind.expires)
    needs_help = needs_help or outcome.tenure.has_survivors
    error = kind(str(error), holder=error.holder, term=error.term, is_gone=needs_help, hint=error.hint)
    return add_holder_note(error, session, spec.role, outcome.tenure)


def all_seats_error(session: Session, spec: RunSpec, seating: Seating) -> LostElection | Busy:
    """Return the error for a run that has found all of its seats taken."""
    error = all_held(session, seating, takes_over=spec.takes_over)
    if seating.is_paused or (isinstance(error, LostElection) and error.is_gone):
        return error
    others = {seat.role: seat.tenure for seat in seating.held if seat.tenure.holder != session.node}
    return _halted_error(session, others, f"{error}; ") or error


def _halted_error(session: Session, tenures: Mapping[str, Tenure], prefix: str = "") -> Halted | None:
    """Return an error that describes the halted ones among these seats, if there are any."""
    halts = [(halt, tenures[seat]) for seat, halt in ask_for_halts(session, tenures).items()]
    if not halts:
        return None
    text = prefix + "; ".join(describe_halt(halt, tenure) for halt, tenure in halts)
    first, tenure = halts[0]
    return Halted(text, holder=str(tenure.holder), term=tenure.term, hint=halt_hint(first, tenure))


def halted_here_error(node: str, halt: Halt) -> Halted:
    """Return the error for a run without --keep-on-failure on the node where the role has halted."""
    return Halted(
        f"{halt.seat} has halted on {node} (term {halt.term}): {halt.why}",
        holder=node,
        term=halt.term,
        hint="fix the cause and repeat the failed command with --keep-on-failure, or release the role with "
        f"`polity resign {shell_word(halt.seat)}`",
    )


def elected_here_error(seat: str, held: Tenure) -> BadInput:
    """Return the error for a lock on this node's elected role. Unlike a conflict, it is never silent."""
    return BadInput(
        f"{held.holder} holds {seat} through an election (term {held.term}), and a lock or a job would "
        "release it when it ends; nothing was started",
        hint=Hint(
            f"to run a command only on the leader, use `polity who --self --quiet {shell_word(seat)} && "
            f"COMMAND`. To give up the role, run `polity resign {shell_word(seat)}`",
            for_library=f"to run code only on the leader, check `polity.query_role({seat!r}) == "
            f"polity.node`. To give up the role, call `polity.run_recall_election({seat!r})`",
        ),
    )


def already_running_error(session: Session, role: str) -> Busy:
    error = Busy(
        ANOTHER_RUN + f" of {role} is already running on {session.node}",
        hint=Hint(
            "only one can run at a time; use --wait to wait for the other one to finish",
            for_library="only one can run at a time; pass wait=True to wait for the other one to finish",
        ),
    )
    return add_holder_note(error, session, role)
