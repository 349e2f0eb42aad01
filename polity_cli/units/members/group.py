"""All that a supervisor does to the members of its tie. The simulation replaces this class."""

import os
import re
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from polity_cli.errors import Unfit
from polity_cli.system import files, systemd, systemd_signals
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units.definition import Definition
from polity_cli.units.members.members import Members
from polity_cli.units.members.monitor import Callbacks, Monitor
from polity_cli.units.members.observer import Observer
from polity_cli.units.members.removal import Removal
from polity_cli.units.members.restarts import Restarts
from polity_cli.units.tie import Tie

_FOR_EVER_S = 0xFFFFFFFF
"""The kernel's INFINITY_LIFE_TIME."""


class Group:
    """`start`, `keep_addresses` and `stop` never wait for systemd."""

    def __init__(self, tie: Tie, definition: Definition) -> None:
        self._tie = tie
        self._members = Members(tie, definition)
        self._observer = Observer(self._members, systemd_signals.listener)
        self._restarts = Restarts(f"{tie.runtime_folder}/restarts", definition.restarts or 0)
        self._monitor: Monitor | None = None
        self._is_pinned = False
        self._pinning = threading.Lock()
        """Or a new monitor could miss a pin. It is held only for assignments."""
        self._stopped: dict[str, systemd.State] = {}
        self._starting = threading.Lock()
        """A start must neither follow the last look of a stop, nor meet the probe of a device."""

    @property
    def restarts(self) -> int:
        """How often members were started again in place, in the last ten minutes of this term."""
        return self._restarts.total()

    def start(
        self,
        environment: Mapping[str, str],
        on_up: Callable[[bool], object],
        on_restart: Callable[[str], object] = lambda _: None,
    ) -> Future[str]:
        """Allow the units to start, and start those that do not run yet. Raises OSError.

        The result is that of `Monitor.run`, whose thread also makes the calls of `Callbacks`.
        """
        members = self._members
        if not os.path.exists(self._tie.permit):  # otherwise this process has inherited a term
            members.begin_term()
            members.list_for_last_resort()
            self._restarts.clear()
            for unit in members.definition.units:
                members.set_turn(unit, may_start=False)
        files.replace(self._tie.permit, _environment_file(environment), 0o644)
        callbacks = Callbacks(on_up, on_restart)
        monitor = Monitor(members, self._observer, self._restarts, self._starting, callbacks)
        with self._pinning:
            self._monitor = monitor
            monitor.leave_alone(self._is_pinned)
        return run_in_thread("polity units", partial(self._run_after_addresses, monitor))

    def _run_after_addresses(self, monitor: Monitor) -> str:
        if not self._is_pinned:  # a pinned node may have no link, and starts nothing
            self._members.address_keeper.wait_until_set(monitor.over)
        return monitor.run()

    def leave_alone(self, is_pinned: bool) -> None:
        """Leave the units to a person, or take them back. Any thread may call this, also before `start`.

        Under a pin nothing is judged or started. Afterwards, the units that are down start in their order.
        """
        with self._pinning:
            self._is_pinned = is_pinned
            if self._monitor is not None:
                self._monitor.leave_alone(is_pinned)

    def wait_for_change(self, stop: Stop) -> None:
        """Sleep until `find_stray` may have a new answer, or until `stop` is set."""
        self._observer.wait(stop)

    def keep_addresses(self, lifetime_s: float, *, may_add: bool) -> None:
        """Have another thread give the addresses this lifetime. Raises NoCard, OSError."""
        self._members.address_keeper.keep(lifetime_s, may_add=may_add)

    @property
    def are_addresses_kept(self) -> bool:
        """Whether the latest `keep_addresses` has reached the kernel."""
        return self._members.address_keeper.is_kept

    def leave_addresses(self) -> None:
        """Make the addresses permanent, and stop renewing them. Raises OSError."""
        self._members.address_keeper.leave()

    def check_cards(self) -> None:
        """Raise NoCard unless each address has a card with a link. Raises OSError."""
        self._members.address_keeper.check_cards()

    def stop(self, *, is_sick: bool = False) -> Removal:
        """Take the permit away, and begin to remove the members."""

        def wait_for_starts() -> None:
            with self._starting:
                pass

        if self._monitor is not None and not self._monitor.over.is_set():
            self._stopped = self._members.states
            self._monitor.over.set()
        for path in (self._tie.permit, self._tie.unblock_file):
            with suppress(FileNotFoundError):
                os.unlink(path)
        return Removal(self._members, wait_for_starts, is_sick=is_sick)

    def tidy_up(self) -> None:
        """Clear the traces of a checked stop. This may be slow, so call it when no successor waits."""
        with suppress(FileNotFoundError):
            os.unlink(self._tie.members_file)
        self._members.reset_failed()
        self._observer.wake()  # the signals of the stop may still be on their way

    def find_stray(self, over: Stop) -> str:
        """Return what is here although nothing should be; "" if nothing is, or `over` is set.

        The result is also "" if systemd cannot be asked, so it is no proof that the members are gone.
        """
        members = self._members
        with self._starting, suppress(Unfit, OSError):
            if not over.is_set():
                for name, state in self._observer.look().items():
                    if found := members.presence(name, state, is_thorough=False):
                        return found
                return members.address_keeper.presence()
        return ""

    def note_stray(self, text: str) -> None:
        with suppress(OSError):
            files.replace(self._tie.stray_file, text.encode(errors="replace"), 0o644)

    def was_asked_to_start(self) -> bool:
        """Return whether anything has tried to start a service since the monitor found one stopped."""
        with suppress(Unfit):
            now = self._observer.look()
            self._stopped = self._stopped or now  # the supervisor has replaced itself since the stop
            key = "ConditionTimestampMonotonic"
            return any(
                now[unit][key] != self._stopped[unit][key] for unit in self._members.definition.services
            )
        return False


def _environment_file(variables: Mapping[str, str]) -> bytes:
    """Return the content for EnvironmentFile=, see systemd.exec(5)."""
    escaped = partial(re.sub, r'["\\`$]', r"\\\g<0>")
    return "".join(f'{name}="{escaped(value)}"\n' for name, value in variables.items()).encode()
