"""Builds the errors of a run whose role is held by another node or process."""

from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.operations.holder_notes import add_holder_note
from polity_cli.errors import Busy, LostElection
from polity_cli.hints import ANOTHER_RUN, Hint
from polity_cli.roles.run.spec import RunSpec


class HolderInDoubt(LostElection):
    """The holder may be dead, or may not use this job's slot, so even a job without --wait retries."""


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
    # A dead holder requires an operator, unless this job will take over automatically.
    needs_help = error.is_gone and not (spec.takes_over and outcome.tenure.is_leased)
    error = kind(str(error), holder=error.holder, term=error.term, is_gone=needs_help, hint=error.hint)
    return add_holder_note(error, session, spec.role, outcome.tenure)


def already_running_error(session: Session, role: str) -> Busy:
    error = Busy(
        ANOTHER_RUN + f" of {role} is already running on {session.node}",
        hint=Hint(
            "only one can run at a time; use --wait to wait for the other one to finish",
            for_library="only one can run at a time; pass wait=True to wait for the other one to finish",
        ),
    )
    return add_holder_note(error, session, role)
