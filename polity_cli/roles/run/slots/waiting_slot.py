"""Lets only one process per node wait for a scheduled job, so that processes do not pile up in an outage."""

from polity_cli.core.client.client import Client
from polity_cli.errors import (
    PolityError,
    SlotTaken,
)
from polity_cli.hints import ANOTHER_RUN
from polity_cli.roles.run.slots.runs import SHARED_ROLE_HINT, skip_message
from polity_cli.roles.run.slots.slot_lock import SlotLock, slot_lock_of
from polity_cli.roles.run.spec import RunSpec


class WaitingSlot:
    """Detects that another process on this node is waiting for the same slot or a later one."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._slot_lock: SlotLock | None = None

    def check(self, spec: RunSpec, why: PolityError | None, *, has_role: bool) -> None:
        """Raise SlotTaken if another run on this node is waiting for the same or a later slot."""
        if has_role or not spec.wait or not spec.slot or not spec.slot.line:
            return
        role = spec.role
        slot = spec.slot.plain_name
        try:
            if self._slot_lock is None:
                self._slot_lock = slot_lock_of(self._client.settings, role, slot)
            other = self._slot_lock.other()
        except OSError:  # for example a full disk: then several runs may wait
            return
        if other == slot:
            raise SlotTaken(
                ANOTHER_RUN + f" of {role} is already waiting on this node for {slot}",
                is_news=True,
                hint=SHARED_ROLE_HINT,
            )
        if other:
            raise SlotTaken(
                skip_message(role, slot, str(why)),
                is_news=True,
                hint=f"this run was skipped in favour of the one for {other}, which is now waiting on this "
                "node",
            )

    def close(self) -> None:
        if self._slot_lock is not None:
            self._slot_lock.close()
            self._slot_lock = None
