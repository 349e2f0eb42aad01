"""Turns the objections of `monitoring/view/objections.py` into the errors and warnings that commands
report.
"""

from polity_cli.core.client.explain import leaving_error
from polity_cli.core.client.session import Session
from polity_cli.core.operations.drains import drained
from polity_cli.errors import BadInput, PolityError, StillWorking
from polity_cli.hints import Hint
from polity_cli.monitoring.view.objections import Concern, Objection
from polity_cli.monitoring.view.policy import Ruling
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run import pins
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.shell import shell_word


def enforce(session: Session, view: View, seat: str, result: Ruling, warnings: list[str]) -> Objection | None:
    """Raise the error for a refusal, or return an objection to wait for, or else add to `warnings`."""
    if result.refusals:
        # A job comes last, so that nobody interrupts it for a command that is then refused anyway.
        first = min(result.refusals, key=lambda objection: objection.concern is Concern.JOB_RUNNING)
        raise refusal(session, view, seat, first)
    if result.waits:
        return result.waits[0]
    for text in map(warning, result.warnings):
        if text not in warnings:
            warnings.append(text)
    return None


def refusal(session: Session, view: View, seat: str, objection: Objection) -> PolityError:
    """Return the error for an objection that stops a command. Reading the reason of a pin costs a query."""
    node = objection.node
    if objection.concern is Concern.PINNED:
        return pins.refusal(
            seat, pins.pin_in(session, seat, view.lock(seat), operation_deadline()) or pins.Pin(node)
        )
    if objection.concern is Concern.TARGET_DRAINED:
        return drained(node) if node in view.drained else leaving_error(node)
    if objection.concern is Concern.TARGET_ABSENT:
        return BadInput(
            f"{objection.text}, so nothing was transferred",
            hint="choose a standby that `polity status` shows, or transfer the role anyway with "
            + Hint("--force", for_library="force=True"),
        )
    if objection.concern is Concern.JOB_RUNNING:
        return StillWorking(
            f"{objection.text}, so nothing was changed",
            hint="to let the job finish first, add "
            + Hint("--wait-for-jobs", for_library="wait_for_jobs=True")
            + f". To interrupt it, run `polity recall {shell_word(objection.detail)}`, and try again",
        )
    if objection.concern is not Concern.TARGET_UNFIT:
        return StillWorking(objection.text, hint="see `polity status`, and try again when that is resolved")
    return BadInput(
        f"{objection.text}, so nothing was transferred: {objection.detail}",
        hint=f"fix that problem on {node} (see `polity doctor` there), or choose a standby that `polity "
        "status` shows",
    )


def warning(objection: Objection) -> str:
    """Return the warning for an objection that a command has overridden."""
    if objection.concern is Concern.JOB_RUNNING:
        return f"{objection.text}, and will be interrupted"
    if objection.concern in (Concern.BLOCKED, Concern.ONLY_COPY):
        return f"{objection.text}, so the service may not start elsewhere yet; see `polity status`"
    if objection.concern is Concern.TARGET_UNFIT:
        return f"{objection.text}: {objection.detail}"
    if objection.concern is Concern.TARGET_ABSENT:
        return f"{objection.text}, so it may not start there"
    return objection.text
