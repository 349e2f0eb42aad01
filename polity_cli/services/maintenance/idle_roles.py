"""Explains why a drain refuses a role for which nothing is running: an elected role, or a kept lock."""

from collections.abc import Iterable

from polity_cli.core.client.session import Session
from polity_cli.core.operations.holder_kinds import is_kept_lock
from polity_cli.errors import StillWorking
from polity_cli.hints import Hint
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.shell import shell_word

_FORCE = Hint("--force", for_library="force=True")


def refuse_idle_roles(session: Session, node: str, roles: Iterable[str], subject: str) -> None:
    """Raise StillWorking if `node` still holds any of `roles`. The message starts with `subject`.

    Each role is read again, because a command with --keep-on-failure may have succeeded and released it since
    the roles were listed.
    """
    elected: list[str] = []
    locks: list[str] = []
    for role in roles:
        tenure = session.tenure_of(role, deadline=operation_deadline())
        if tenure.holder == node:
            is_lock = is_kept_lock(session, role, tenure, operation_deadline())
            (locks if is_lock else elected).append(role)
    causes = []
    if elected:
        causes.append(f"holds elected roles, which do not move automatically: {', '.join(elected)}")
    if locks:
        causes.append(f"holds locks whose commands are no longer running: {', '.join(locks)}")
    if causes:
        raise StillWorking(f"{subject} {'; it also '.join(causes)}", hint=_hint(locks))


def _hint(locks: list[str]) -> str:
    if not locks:
        return (
            "move each role to another node with `polity transfer`. "
            + _FORCE
            + " releases them all, but does not wait for a script that is still running"
        )
    return (
        f"check `polity who {shell_word(locks[0])}`, and repeat a command that has failed. "
        + _FORCE
        + " releases these roles, which lets the waiting nodes continue"
    )
