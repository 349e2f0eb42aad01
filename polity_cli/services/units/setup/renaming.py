"""Retires the former role of a renamed service, which `polity status` would otherwise report as down."""

from polity_cli.core.client.session import Session
from polity_cli.core.operations import uses
from polity_cli.core.operations.retirement import other_users, retire_if_last
from polity_cli.errors import PolityError
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.managed_service import SupervisorCommand
from polity_cli.services.units.setup.supervisor_state import session_for
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word


def retire_former_role(former: SupervisorCommand, new: SupervisorCommand) -> str:
    """Retire the former role if this was its last node. Returns a message for the operator, or ""."""
    role = former.value("role")
    new_role = new.value("role")
    if role is None or new_role is None or role == new_role:
        return ""
    deadline = Deadline(2 * QUERY_TIMEOUT_S)
    try:
        with session_for(former) as session:
            role = session.name_of(role, deadline=deadline)
            if role == session.name_of(new_role, deadline=deadline):  # only the Unicode form differs
                return ""
            return _retire(session, role, int(former.value("max") or 1), deadline)
    except PolityError as error:
        return _not_retired_message(role, str(error))


def _retire(session: Session, role: str, seats: int, deadline: Deadline) -> str:
    result = retire_if_last(session, role, seats, deadline)
    if result.is_retired:
        return f"no node uses the former role {role} any more, so it was retired"
    if result.nodes:
        return f"the role is still called {role} on {', '.join(result.nodes)}; run this command there too"
    is_paused = session.tenure_of(role, deadline=deadline).is_paused
    if not (is_paused and other_users(session, role, deadline).is_retired):
        return _not_retired_message(role, result.obstacle)
    # The pause stays, because the operator's `polity resume` would fail for a forgotten role.
    uses.retire(session, role, deadline)
    return f"no node uses the former role {role} any more. To finish, run `polity resume {shell_word(role)}`"


def _not_retired_message(role: str, why: str) -> str:
    forget = f"polity forget {shell_word(role)}"
    return f"the former role {role} was not retired: {why}. Once no node uses it, run `{forget}`"
