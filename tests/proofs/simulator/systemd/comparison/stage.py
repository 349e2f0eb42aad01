"""Plays the steps of a scenario, and reads from `systemctl` the facts that must be alike on both sides."""

from abc import ABC, abstractmethod
from unittest.mock import patch

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.systemd import State
from tests.proofs.simulator.systemd.comparison.cast import Cast

Facts = dict[str, object]

_VERBS = ("start", "stop", "restart", "kill", "reset-failed")
_EQUAL = (
    *("ActiveState", "SubState", "Result", "ConditionResult", "NRestarts", "ExecMainCode", "ExecMainStatus"),
    *("Type", "RemainAfterExit", "Where"),
)
_RELATIONS = ("Requires", "BindsTo", "PartOf", "Wants", "BoundBy", "After")
_EVENTS = (
    *("Condition", "ExecMainStart", "InactiveExit", "ActiveEnter"),
    *("ExecMainExit", "ActiveExit", "InactiveEnter"),
)
_TIMES = {event: f"{event}TimestampMonotonic" for event in _EVENTS}
_CHANGING = ("InvocationID", "MainPID", "Job", *_TIMES.values())


class Stage(ABC):
    def __init__(self, cast: Cast) -> None:
        self.cast = cast
        self._states: dict[str, State] = {}
        self._earlier: dict[str, State] = {}
        self._was_refused = False

    @abstractmethod
    def run(self, *words: str) -> str:
        """Stand for `systemd.run`."""

    @abstractmethod
    def act(self, action: str, part: str) -> None:
        """Do something for which `systemctl` has no verb."""

    def play(self, step: str) -> None:
        self._earlier = self._states
        self._was_refused = False
        verb, *words = step.split()
        if verb not in _VERBS:
            self.act(verb, *words)
            return
        try:
            self.run("systemctl", verb, "--no-block", *(self.cast.names.get(word, word) for word in words))
        except Unfit:
            self._was_refused = True

    def look(self) -> Facts:
        """Return the facts. That of a bare part is its SubState and its job, such as dead+start."""
        names = self.cast.names
        with patch.object(systemd, "run", lambda *words, **_: self.run(*words)):
            states = systemd.show(list(names.values()), [*_EQUAL, *_RELATIONS, *_CHANGING])
        self._states = dict(zip(names, states, strict=True))
        facts: Facts = {"refused": "yes" if self._was_refused else "no"}
        jobs = self._jobs()
        for part, state in self._states.items():
            kind, progress = jobs.get(names[part], ("", ""))
            facts[part] = f"{state['SubState']}+{kind}" if kind else state["SubState"]
            facts[f"{part}.job"] = progress
            facts.update((f"{part}.{key}", value) for key, value in self._facts_of(part).items())
        return facts

    def _jobs(self) -> dict[str, tuple[str, str]]:
        if not any(state["Job"] for state in self._states.values()):
            return {}
        lines = self.run("systemctl", "list-jobs", "--no-legend", "--full").splitlines()
        return {name: (kind, progress) for _, name, kind, progress in map(str.split, lines)}

    def _facts_of(self, part: str) -> Facts:
        state = self._states[part]
        earlier = self._earlier.get(part, state)
        facts: Facts = {key: state[key] for key in _EQUAL}
        for relation in _RELATIONS:
            facts[relation] = self._parts_in(state[relation])
        facts["changed"] = [key for key in _CHANGING if state[key] != earlier[key]]
        past = [event for event in _EVENTS if self._time_us(part, event)]
        facts["events"] = sorted(past, key=lambda event: self._time_us(part, event))
        # Between units without an order, chance decides.
        for other in self._parts_in(state["After"]):
            for event in ("ActiveEnter", "ActiveExit"):
                is_later = self._time_us(part, event) > self._time_us(other, event)
                facts[f"{event}.{other}"] = "later" if is_later else "earlier"
        return facts

    def _parts_in(self, value: str) -> list[str]:
        return [part for part, name in self.cast.names.items() if name in systemd.names_in(value)]

    def _time_us(self, part: str, event: str) -> int:
        return int(self._states[part][_TIMES[event]] or 0)
