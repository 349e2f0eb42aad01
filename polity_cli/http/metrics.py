"""The cluster in the format of Prometheus: `GET /metrics` of an agent, and `polity metrics`.

Samples show only what a quorum has just confirmed. The library is imported when somebody first asks, since
it takes memory that few agents need.
"""

import os
import threading
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import partial
from itertools import islice
from time import monotonic
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.errors import BadConfiguration, LedgerError
from polity_cli.version import __version__
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.watch.outbox import pending_changes

_MAX_ROLES = 1000
"""Programs may invent a role each day, and Prometheus keeps each name for long."""
_CHECK_EVERY_S = 3600.0
_BOUNDS_S = (0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0)


class Durations:
    """Counts the operations of this node by outcome and duration. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: dict[tuple[str, str], list[int]] = {}
        self._sums: dict[tuple[str, str], float] = {}

    def add(self, purpose: Purpose, verdict: Verdict, seconds: float) -> None:
        key = purpose.value, verdict.value
        with self._lock:
            counts = self._counts.setdefault(key, [0] * (len(_BOUNDS_S) + 1))
            counts[bisect_left(_BOUNDS_S, seconds)] += 1
            self._sums[key] = self._sums.get(key, 0.0) + seconds

    def metric(self) -> Metric:
        from prometheus_client.core import HistogramMetricFamily

        found = HistogramMetricFamily(
            "polity_operation_duration_seconds",
            "Operations on roles by the commands, programs and agent of this node, by outcome.",
            labels=("operation", "outcome"),
        )
        with self._lock:
            for key, counts in self._counts.items():
                bounds = [*map(str, _BOUNDS_S), "+Inf"]
                buckets = [(bound, sum(counts[: at + 1])) for at, bound in enumerate(bounds)]
                found.add_metric(key, buckets, self._sums[key])
        return found


class Metrics:
    """Makes the samples. Only an agent has `durations`."""

    def __init__(self, settings: Settings, durations: Durations | None = None) -> None:
        self._settings = settings
        self._durations = durations
        self._is_healthy = False
        self._checked_at_s: float | None = None
        self._terms = _RoleGauge(
            "role_term", "The term of a role; its holder is empty if it is vacant.", "holder"
        )
        self._changed = _RoleGauge("role_changed_timestamp_seconds", "When a role changed hands last.")
        self._gone = _RoleGauge("role_holder_gone", "Roles whose holder is gone, says Serf.", "holder")

    def text(self, status: dict[str, Any]) -> bytes:
        """Return the samples for an object of `GET /status`."""
        text = _text(self._all_but_roles(status))
        if status["outcome"] == "told":
            roles = status["roles"]
            text += self._terms.text((it["role"], it["holder"] or "", it["term"]) for it in roles)
            text += self._changed.text((it["role"], _seconds(it["since"])) for it in roles if it["since"])
            text += self._gone.text((it["role"], it["holder"], 1) for it in roles if _is_gone(it))
        return text

    def _all_but_roles(self, status: dict[str, Any]) -> Iterator[Metric]:
        from prometheus_client import ProcessCollector

        yield from _cluster(status)
        yield from self._node(status["node"])
        if self._durations is not None:
            yield self._durations.metric()
            unregistered: Any = None  # not every version of the library declares that it takes this
            yield from ProcessCollector(registry=unregistered).collect()

    def _node(self, node: str | None) -> Iterator[Metric]:
        """The samples of this node's own files, if Serf has told its name."""
        if node is None:
            return
        state_dir, namespace = self._settings.state_dir, self._settings.namespace
        path = ledger_path(state_dir, namespace, node)
        if os.path.exists(path):
            yield _gauge("ledger_healthy", "Whether this node's ledger is intact.", self._check(path, node))
        try:
            pending = pending_changes(file_of(state_dir, namespace, node, "watch"))
        except BadConfiguration:
            return  # the watcher logs that
        deliveries = _gauge("watch_pending", "Changes that the watcher has yet to deliver.", labels=("sink",))
        for sink, count in pending.items():
            deliveries.add_metric([sink], count)
        yield deliveries

    def _check(self, path: str, node: str) -> bool:
        """Whether SQLite finds no fault in the ledger. Reading a large one takes time, so ask rarely."""
        if self._checked_at_s is None or monotonic() - self._checked_at_s > _CHECK_EVERY_S:
            try:
                ledger = Ledger.open_existing(path, node)
                self._is_healthy = ledger is not None and not ledger.check()
                if ledger is not None:
                    ledger.close()
            except LedgerError:
                self._is_healthy = False
            self._checked_at_s = monotonic()
        return self._is_healthy


class _RoleGauge:
    """A gauge with a sample for each role. It keeps its lines: the library is slow, and few change."""

    def __init__(self, name: str, text: str, *more_labels: str) -> None:
        self._empty = partial(_gauge, name, text, labels=("role", *more_labels))
        self._lines: dict[tuple[Any, ...], bytes] = {}

    def text(self, samples: Iterable[tuple[Any, ...]]) -> bytes:
        """Return the gauge with these samples, each of which has its labels and then its value."""
        lines = {sample: self._lines.get(sample, b"") for sample in islice(samples, _MAX_ROLES)}
        new, gauge = [sample for sample, line in lines.items() if not line], self._empty()
        for *labels, value in new:
            gauge.add_metric(labels, value)
        help_line, type_line, *new_lines, end = _text([gauge]).split(b"\n")
        lines.update(zip(new, new_lines, strict=True))
        self._lines = lines
        return b"\n".join([help_line, type_line, *lines.values(), end])


def _text(metrics: Iterable[Metric]) -> bytes:
    from prometheus_client import generate_latest

    collected: Any = _Collected(metrics)
    return generate_latest(collected)


class _Collected:
    """Samples in place of the library's registry, made one after the other to take less memory."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterable[Metric]:
        return self._metrics


def _cluster(status: dict[str, Any]) -> Iterator[Metric]:
    electorate, is_told = status["electorate"], status["outcome"] == "told"
    info = _gauge("info", "The version, and the node that tells this.", labels=("version", "node"))
    info.add_metric([__version__, status["node"] or ""], 1)
    yield info
    has_quorum = is_told or bool(electorate and electorate["has_quorum"])  # a long list may time out
    yield _gauge("has_quorum", "Whether a quorum of the voters answers this node.", has_quorum)
    if electorate is not None:
        yield from _voters(electorate)
    if is_told:
        yield _roles(status["roles"])
        yield _slots(status["slots"])


def _voters(electorate: dict[str, Any]) -> Iterator[Metric]:
    yield _gauge("quorum_voters", "Votes in a quorum.", electorate["quorum"])
    yield _gauge("voters_may_fail", "Answering voters that may still fail.", electorate["may_fail"])
    up = _gauge("voter_up", "Whether a voter answers.", labels=("voter",))
    states = dict.fromkeys(("answers", "silent", "rolled_back"), 0)
    answers: dict[str, bool] = {}  # a node has two voters while a new ledger replaces a lost one
    for voter in electorate["voters"]:
        if voter["enrolled"]:
            state = "rolled_back" if voter["set_back"] else "answers" if voter["answers"] else "silent"
            states[state] += 1
            answers[voter["node"]] = state == "answers" or answers.get(voter["node"], False)
    for node, is_up in answers.items():
        up.add_metric([node], is_up)
    yield up
    yield _by_state("voters", "Voters by state.", states)


def _roles(roles: list[dict[str, Any]]) -> Metric:
    states = dict.fromkeys(("held", "holder_gone", "vacant"), 0)
    for row in roles:
        states["vacant" if row["holder"] is None else "holder_gone" if _is_gone(row) else "held"] += 1
    return _by_state("roles", "Roles by state.", states)


def _is_gone(row: dict[str, Any]) -> bool:
    return row["holder"] is not None and row["holder_status"] not in ("alive", "leaving")


def _slots(slots: list[dict[str, Any]]) -> Metric:
    """The latest slot of each role. `slots` has the newest first."""
    found = _gauge(
        "slot_begun_timestamp_seconds",
        "When the command of a role's latest slot began, by its outcome: done, failed, cut_off or running.",
        labels=("role", "outcome"),
    )
    seen = set()
    for run in slots:
        if run["role"] not in seen and run["begun"] is not None:
            seen.add(run["role"])
            outcome = run["fate"] if run["fate"] != "ended" else "failed" if run["exit_code"] else "done"
            found.add_metric([run["role"], outcome], _seconds(run["begun"]))
    return found


def _gauge(
    name: str, text: str, value: float | None = None, labels: tuple[str, ...] = ()
) -> GaugeMetricFamily:
    from prometheus_client.core import GaugeMetricFamily

    return GaugeMetricFamily(f"polity_{name}", text, value=value, labels=labels or None)


def _by_state(name: str, text: str, states: dict[str, int]) -> Metric:
    found = _gauge(name, text, labels=("state",))
    for state, count in states.items():
        found.add_metric([state], count)
    return found


def _seconds(utc: str) -> float:
    return datetime.fromisoformat(utc).timestamp()
