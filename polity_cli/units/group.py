"""All that a supervisor does to the members of its tie. The simulation replaces this class."""

import os
import re
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from polity_cli.errors import Unfit
from polity_cli.system import files, systemd
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units.definition import Definition
from polity_cli.units.members import Members
from polity_cli.units.monitor import Monitor
from polity_cli.units.removal import Removal
from polity_cli.units.tie import Tie


class Group:
    """`start`, `keep_addresses` and `stop` never wait for systemd."""

    def __init__(self, tie: Tie, definition: Definition) -> None:
        self._tie = tie
        self._members = Members(tie, definition)
        self._over = Stop()
        self._stopped: dict[str, systemd.State] = {}
        self._starting = threading.Lock()
        """A start must neither follow the last look of a stop, nor meet the probe of a device."""

    def start(self, environment: Mapping[str, str], on_up: Callable[[bool], object]) -> Future[str]:
        """Allow the units to start, and start them. The result is that of `Monitor.run`. Raises OSError."""
        over = self._over = Stop()
        self._members.reread_mounts()
        self._members.list_for_last_resort()
        for number in range(len(self._members.definition.units)):
            with suppress(FileNotFoundError):
                os.unlink(self._tie.turn(number))
        files.replace(self._tie.permit, _environment_file(environment), 0o644)
        monitor = Monitor(self._members, partial(self._start_unit, over), on_up)
        return run_in_thread("polity units", partial(monitor.run, over))

    def _start_unit(self, over: Stop, unit: str) -> None:
        with self._starting:
            if not over.is_set():
                files.replace(self._tie.turn(self._members.definition.units.index(unit)), b"", 0o644)
                systemd.systemctl("start", "--no-block", "--", unit)

    def keep_addresses(self, lifetime_s: float, *, may_add: bool) -> None:
        """Raises Unfit, OSError."""
        with self._members.changing_addresses:
            for address in self._members.addresses:
                if may_add or address.present():
                    address.keep(lifetime_s)

    def check_cards(self) -> None:
        """Raises Unfit, OSError."""
        for address in self._members.addresses:
            address.card()

    def stop(self, *, is_sick: bool = False) -> Removal:
        def wait_for_starts() -> None:
            with self._starting:
                pass

        if not self._over.is_set():
            self._stopped = self._members.states
        self._over.set()
        for path in (self._tie.permit, self._tie.unblock_file):
            with suppress(FileNotFoundError):
                os.unlink(path)
        return Removal(self._members, wait_for_starts, is_sick=is_sick)

    def tidy_up(self) -> None:
        """After a checked stop, when no successor waits any more."""
        with suppress(FileNotFoundError):
            os.unlink(self._tie.members_file)
        self._members.reset_failed()

    def find_stray(self, over: Stop) -> str:
        """What is here although nothing should be; "" if nothing is, or `over` is set."""
        members = self._members
        with self._starting, suppress(Unfit, OSError):
            if not over.is_set():
                found = (members.presence(*it) for it in members.look().items())
                return next(filter(None, found), "") or members.address_presence()
        return ""

    def note_stray(self, text: str) -> None:
        with suppress(OSError):
            files.replace(self._tie.stray_file, text.encode(errors="replace"), 0o644)

    def was_asked_to_start(self) -> bool:
        """Whether anything has tried to start a service since the monitor found one stopped."""
        with suppress(Unfit):
            now, key = self._members.look(), "ConditionTimestampMonotonic"
            return any(
                now[unit][key] != self._stopped[unit][key] for unit in self._members.definition.services
            )
        return False


def _environment_file(variables: Mapping[str, str]) -> bytes:
    """The content for EnvironmentFile=, see systemd.exec(5)."""
    escaped = partial(re.sub, r'["\\`$]', r"\\\g<0>")
    return "".join(f'{name}="{escaped(value)}"\n' for name, value in variables.items()).encode()
