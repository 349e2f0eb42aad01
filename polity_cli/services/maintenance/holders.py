"""Finds out whether a role's holder is running a command, for which a drain or a pause has to wait."""

from polity_cli.core.client.explain import gone_word
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.holder_kinds import may_be_starting_command
from polity_cli.roles.run.handover import has_running_command
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.clock import Deadline

_FIRST_LEASE_S = 5.0
"""How long a run may take from its election to its first lease. It needs only a few round trips."""


def describe_gone_holder(session: Session, held: Tenure) -> str:
    """Return why a lock must be waited for although its holder is gone, or "" if Serf shows it as alive."""
    gone = gone_word(held, session.last_members)
    if gone and held.kind.forbids_take_over:
        return f"{held.holder} holds it{gone}, but this lock does not fail over (see `polity status`)"
    return gone and f"{held.holder} holds it{gone}, but its lease has not expired yet"


class KeptRoles:
    """Tells a command with --keep from a role that is merely held, as after `polity elect`.

    Until the command has its first lease, the two look the same. A new holder therefore gets time for that
    lease, unless no command has ever used the role.
    """

    def __init__(self) -> None:
        self._deadlines: dict[tuple[str, int], Deadline] = {}

    def may_run_command(self, session: Session, seat: str, held: Tenure) -> bool:
        """Return whether a command is running in this tenure, or may be about to. Raises PolityError."""
        # Read this first. Otherwise a lease that is recorded between the two reads would look finished.
        may_start = may_be_starting_command(session, seat, held, operation_deadline())
        key = seat, held.term
        if has_running_command(session, seat, held, operation_deadline()):
            self._deadlines.pop(key, None)  # it may be the previous holder's, for which the new one waits
            return True
        return may_start and self._deadlines.setdefault(key, Deadline(_FIRST_LEASE_S)).left_s() > 0
