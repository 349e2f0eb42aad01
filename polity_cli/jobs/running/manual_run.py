"""Chooses the slot of a manual run, for `polity job run`."""

from contextlib import closing, suppress
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.errors import NotFounded, SlotTaken
from polity_cli.jobs.schedulers.names import logs_hint
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.retries import described
from polity_cli.roles.run.slots.runs import SlotOutcome, read_runs
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.system.clock import Deadline


def slot_for(session: Session, role: str, due: str, deadline: Deadline) -> str:
    """Return the slot `due` if it is unused, or else one more attempt for the role's latest slot.

    This way the voters record a manual run like any other, and its success clears an earlier failure. Raises
    PolityError.
    """
    tenure = session.tenure_of(session.name_of(role, deadline=deadline), deadline=deadline)
    runs = read_runs(session, role, 1, deadline=deadline)
    if runs and runs[0].fate is SlotOutcome.RUNNING:
        raise SlotTaken(f"nothing was started: {described(role, runs[0])}", hint=logs_hint(role))
    if not tenure.has_had(due):
        return due
    slot, made = split_attempt(tenure.slot)
    return attempt_slot(slot, made + 1)


def as_manual_run(spec: RunSpec, settings: Settings) -> RunSpec:
    """Convert a scheduled run into a single attempt that does not wait or retry. Raises PolityError."""
    assert spec.slot is not None
    name = spec.slot.name
    with (
        suppress(NotFounded),
        closing(Client(settings)) as client,
        client.session(limit_s=spec.timeout_s) as session,
    ):
        name = slot_for(session, spec.role, name, Deadline(spec.timeout_s))
    reason = spec.reason or "started by hand"
    slot = Slot(name, spec.slot.line, is_added=True, is_manual=True)
    return spec._replace(slot=slot, wait=False, wait_for_s=inf, reason=reason)
