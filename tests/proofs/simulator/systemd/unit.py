"""What services and mounts share: states, timestamps, conditions and relations."""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar

from tests.proofs.simulator.systemd.settings import Settings

if TYPE_CHECKING:
    from tests.proofs.simulator.systemd.jobs import Job
    from tests.proofs.simulator.systemd.manager import Systemd

DOWN = ("inactive", "failed")
UP_OR_STARTING = ("active", "activating")
DEFAULT_TIMEOUT_S = 90.0
"""DefaultTimeoutStartSec= and DefaultTimeoutStopSec=."""
MOMENT_S = 0.001
"""Even the quickest process ends in a later event than the one that has started or signalled it."""
INVERSES = {
    "After": "Before",
    "Before": "After",
    "Wants": "WantedBy",
    "Requires": "RequiredBy",
    "BindsTo": "BoundBy",
    "PartOf": "ConsistsOf",
    "StopPropagatedFrom": "PropagatesStopTo",
}
_EVENTS = ("InactiveExit", "ActiveEnter", "ActiveExit", "InactiveEnter", "Condition")


class Unit(ABC):
    ACTIVE_STATES: ClassVar[Mapping[str, str]]
    """The ActiveState of each SubState."""

    def __init__(self, systemd: Systemd, name: str, texts: Sequence[str]) -> None:
        self.start_s = MOMENT_S
        self.stop_s = MOMENT_S
        self.fails_to_start = False

        self.name = name
        self.settings = Settings(texts)
        self.relations: defaultdict[str, list[Unit]] = defaultdict(list)
        self.active_state = "inactive"
        self.sub_state = "dead"
        self.result = "success"
        self.job: Job | None = None
        self.starts = 0
        self.times_us = dict.fromkeys(_EVENTS, 0)
        self._systemd = systemd
        self._were_conditions_met = False
        self._changes = 0

    def __repr__(self) -> str:
        return f"<{self.name}: {self.sub_state}>"

    @property
    def is_down(self) -> bool:
        return self.active_state in DOWN

    @property
    def is_active(self) -> bool:
        return self.active_state == "active"

    @abstractmethod
    def start(self) -> None:
        """Begin the start of a unit that is down."""

    @abstractmethod
    def stop(self) -> None:
        """Begin the stop of a unit that is not down."""

    def related(self, *relations: str) -> list[Unit]:
        return [other for relation in relations for other in self.relations[relation]]

    def needed_paths(self) -> list[str]:
        return self.settings.words("RequiresMountsFor")

    def test_conditions(self) -> bool:
        tests = {
            "ConditionPathExists": self._systemd.exists,
            "ConditionPathIsMountPoint": self._systemd.is_mount_point,
        }
        self._stamp("Condition")
        self._were_conditions_met = all(
            test(path.removeprefix("!")) != path.startswith("!")
            for key, test in tests.items()
            for path in self.settings.all(key)
        )
        return self._were_conditions_met

    def reset_failed(self) -> None:
        self.result = "success"
        if self.sub_state == "failed":
            self._enter("dead")

    def properties(self) -> dict[str, str]:
        found = {
            "Id": self.name,
            "LoadState": "loaded",
            "FragmentPath": f"/etc/systemd/system/{self.name}",
            "ActiveState": self.active_state,
            "SubState": self.sub_state,
            "Result": self.result,
            "Job": str(self.job.number) if self.job else "",
            "InvocationID": f"{self.starts:032x}" if self.starts else "",
            "ConditionResult": "yes" if self._were_conditions_met else "no",
        }
        for event, time_us in self.times_us.items():
            found[f"{event}TimestampMonotonic"] = str(time_us)
        for relation, others in self.relations.items():
            if others:
                found[relation] = " ".join(other.name for other in others)
        return found

    def _enter(self, sub_state: str) -> None:
        earlier = self.active_state
        self.sub_state = sub_state
        self.active_state = self.ACTIVE_STATES[sub_state]
        self._changes += 1
        now_us = self._systemd.timestamp_us()
        if self.is_down != (earlier in DOWN):
            self.times_us["InactiveEnter" if self.is_down else "InactiveExit"] = now_us
        if self.is_active != (earlier == "active"):
            self.times_us["ActiveEnter" if self.is_active else "ActiveExit"] = now_us
        self._systemd.jobs.follow(self, earlier)
        self._systemd.note_change(self)

    def _go_down(self) -> None:
        self._enter("dead" if self.result == "success" else "failed")

    def _note_result(self, result: str) -> None:
        """Keep the first failure of a run."""
        if self.result == "success":
            self.result = result

    def _stamp(self, event: str) -> None:
        self.times_us[event] = self._systemd.timestamp_us()

    def _after(self, delay_s: float, act: Callable[[], object]) -> None:
        """Call `act` later, unless the unit has left its state by then."""
        changes = self._changes

        def act_if_unchanged() -> None:
            if self._changes == changes:
                act()

        self._systemd.call_later(delay_s, act_if_unchanged)
