"""Formats the state of the cluster as Prometheus metrics, for `GET /metrics` and `polity metrics`.

Roles and slots have samples only if a quorum has just confirmed them.
"""

import os
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import GaugeMetricFamily, HistogramMetricFamily, Metric

from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.errors import BadConfiguration, LedgerError
from polity_cli.monitoring.http.durations import Durations
from polity_cli.monitoring.status.work import Level
from polity_cli.roles.watch.outbox import pending_changes
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import monotonic
from polity_cli.version import __version__

_MAX_ROLES = 1000
"""Limits the time series, because programs may create a new role every day and Prometheus keeps them all."""
_CHECK_EVERY_S = 3600.0


class Metrics:
    """Builds the samples. Only an agent has `durations`."""

    def __init__(
        self, settings: Settings, durations: Durations | None = None, *, reads_disk: bool = True
    ) -> None:
        self._reads_disk = reads_disk
        self._settings = settings
        self._durations = durations
        self._is_healthy = False
        self._checked_at_s: float | None = None

    def text(self, status: dict[str, Any]) -> bytes:
        """Return the samples as text.

        `status` is the object that `GET /status` returns, or only its `node` for the samples of this node.
        """
        cluster = _cluster_metrics(status) if "outcome" in status else ()
        metrics = [_info(status["node"]), *cluster, *self._node_metrics(status["node"])]
        if self._durations is not None:
            metrics.append(_histogram(self._durations))
            metrics.extend(ProcessCollector(registry=CollectorRegistry()).collect())
        registry = CollectorRegistry()
        registry.register(_Collector(metrics))
        return generate_latest(registry)

    def _node_metrics(self, node: str | None) -> Iterator[Metric]:
        """Yield the samples from this node's own files, once Serf has reported the node's name."""
        if node is None or not self._reads_disk:
            return
        state_dir, namespace = self._settings.state_dir, self._settings.namespace
        path = ledger_path(state_dir, namespace, node)
        # A user without permission to read the ledger must not trigger the alert for a damaged ledger.
        if os.access(path, os.R_OK) or (os.path.exists(path) and os.stat(path).st_uid == os.geteuid()):
            yield _gauge(
                "ledger_healthy", "Whether this node's ledger is intact.", self._check_ledger(path, node)
            )
        try:
            pending = pending_changes(file_of(state_dir, namespace, node, "watch"))
        except BadConfiguration:
            return  # the watcher logs this error
        deliveries = _gauge("watch_pending", "Changes that the watcher has yet to deliver.", labels=("sink",))
        for sink, count in pending.items():
            deliveries.add_metric([sink], count)
        yield deliveries

    def _check_ledger(self, path: str, node: str) -> bool:
        """Return whether the ledger passes SQLite's check, which is too slow to run for every scrape."""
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


class _Collector:
    """Hands finished metrics to a registry."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterable[Metric]:
        return self._metrics


def _histogram(durations: Durations) -> Metric:
    histogram = HistogramMetricFamily(
        "polity_operation_duration_seconds",
        "Operations on roles by the commands, programs and agent of this node, by outcome.",
        labels=("operation", "outcome"),
    )
    for labels, buckets, sum_s in durations.histograms():
        histogram.add_metric(labels, buckets, sum_s)
    return histogram


def _info(node: str | None) -> Metric:
    info = _gauge("info", "The version, and the node that reports these metrics.", labels=("version", "node"))
    info.add_metric([__version__, node or ""], 1)
    return info


def _cluster_metrics(status: dict[str, Any]) -> Iterator[Metric]:
    voter_list, has_roles = status["electorate"], status["outcome"] == "told"
    has_quorum = has_roles or bool(voter_list and voter_list["has_quorum"])  # listing many roles may time out
    if has_roles and any(row["kind"] == "no_writes" for row in status["work"]["problems"]):
        has_quorum = False
    yield _gauge("has_quorum", "Whether a quorum of the voters responds and can write.", has_quorum)
    if voter_list is not None:
        yield from _voter_metrics(voter_list)
    if has_roles:
        # The limit must drop vacant locks first, and never a role whose leader is missing.
        roles = sorted(status["roles"], key=lambda row: (not row["is_leaderless"], row["holder"] is None))
        yield from _role_metrics(roles)
        text = "1 if the role metrics may lack vacant locks or elected roles that were not used recently."
        yield _gauge("vacant_roles_omitted", text, status["may_omit_roles"])
        yield _slot_metric(status["slots"])
        yield from _work(status["work"])
        yield _mirrors(status["work"]["services"])


def _work(work: dict[str, Any]) -> Iterator[Metric]:
    counts = _gauge("problems", "The problems that `polity status` shows, by level.", labels=("level",))
    for level in Level:
        counts.add_metric([level], sum(problem["level"] == level for problem in work["problems"]))
    yield counts
    problems = _gauge("problem", "A problem that `polity status` shows.", labels=("level", "kind", "role"))
    labels = dict.fromkeys((row["level"], row["kind"], row["role"] or "") for row in work["problems"])
    for values in list(labels)[:_MAX_ROLES]:
        problems.add_metric(values, 1)
    yield problems
    text = "When a job last succeeded; 0 if no success is known."
    success = _gauge("job_last_success_timestamp_seconds", text, labels=("role",))
    failures = _gauge("job_failures", "How many attempts of a job have failed in a row.", labels=("role",))
    for job in sorted(work["jobs"], key=lambda job: not job["failures"])[:_MAX_ROLES]:
        success.add_metric([job["role"]], _timestamp(job["last_success"]) if job["last_success"] else 0)
        failures.add_metric([job["role"]], job["failures"])
    yield from (success, failures)
    for key, label in (("drained", "node"), ("paused", "role"), ("pinned", "role")):
        text = f"When a {label} was {key}; 0 if unknown."
        since = _gauge(f"{label}_{key}_timestamp_seconds", text, labels=(label, "reason"))
        for row in work[key][:_MAX_ROLES]:
            since.add_metric([row["name"], row["reason"]], _timestamp(row["since"]) if row["since"] else 0)
        yield since


def _mirrors(services: list[dict[str, Any]]) -> Metric:
    text = "1 if both replicas of a mirrored disk are in sync; otherwise the progress of the resync."
    synced = _gauge("mirror_synced_ratio", text, labels=("role",))
    for service in services:
        if mirror := service.get("mirror"):
            synced.add_metric([service["role"]], mirror["percent"] / 100)
    return synced


def _voter_metrics(voter_list: dict[str, Any]) -> Iterator[Metric]:
    yield _gauge("quorum_voters", "Number of votes needed for a quorum.", voter_list["quorum"])
    yield _gauge(
        "voters_may_fail",
        "Number of additional voter failures that the cluster can tolerate.",
        voter_list["may_fail"],
    )
    up = _gauge("voter_up", "Whether a voter is responding.", labels=("voter",))
    states = dict.fromkeys(("answers", "silent", "rolled_back"), 0)
    answers: dict[str, bool] = {}  # a node has two voters while a new ledger replaces a lost one
    for voter in voter_list["voters"]:
        if voter["enrolled"]:
            state = "rolled_back" if voter["set_back"] else "answers" if voter["answers"] else "silent"
            states[state] += 1
            answers[voter["node"]] = state == "answers" or answers.get(voter["node"], False)
    for node, is_up in answers.items():
        up.add_metric([node], is_up)
    yield up
    writes = _gauge(
        "voter_can_write", "Whether a voter can write to disk, if its node reports this.", labels=("voter",)
    )
    for node, can_write in {
        row["node"]: row["can_write"] for row in voter_list["voters"] if row["enrolled"]
    }.items():
        if can_write is not None:
            writes.add_metric([node], can_write)
    yield writes
    yield _by_state("voters", "Voters by state.", states)


def _role_metrics(roles: list[dict[str, Any]]) -> Iterator[Metric]:
    states = dict.fromkeys(("held", "holder_gone", "paused", "vacant"), 0)
    for row in roles:
        state = {None: "vacant", PAUSED: "paused"}.get(row["holder"])
        states[state or ("holder_gone" if _is_gone(row) else "held")] += 1
    yield _by_state("roles", "Roles by state. Of the vacant ones, only those used recently count.", states)

    terms = _gauge(
        "role_term", "The term of a role; its holder is empty if it is vacant.", labels=("role", "holder")
    )
    for row in roles[:_MAX_ROLES]:
        terms.add_metric([row["role"], row["holder"] or ""], row["term"])
    yield terms

    changed = _gauge(
        "role_changed_timestamp_seconds", "When the holder of a role last changed.", labels=("role",)
    )
    for row in [row for row in roles if row["since"]][:_MAX_ROLES]:
        changed.add_metric([row["role"]], _timestamp(row["since"]))
    yield changed

    gone = _gauge("role_holder_gone", "Roles whose holder Serf reports as gone.", labels=("role", "holder"))
    for row in [row for row in roles if _is_gone(row)][:_MAX_ROLES]:
        gone.add_metric([row["role"], row["holder"]], 1)
    yield gone

    idle = _gauge(
        "role_idle",
        "Roles of `polity run` that have a holder but no running process.",
        labels=("role", "holder"),
    )
    for row in [row for row in roles if row["idle"]][:_MAX_ROLES]:
        idle.add_metric([row["role"], row["holder"]], 1)
    yield idle

    waiters = _gauge(
        "role_waiter_position",
        "The position of a standby in the queue, starting at 1.",
        labels=("role", "waiter"),
    )
    queue_positions = [
        (row["role"], *place) for row in roles for place in enumerate(row["waiting"] or (), start=1)
    ]
    for role, position, node in queue_positions[:_MAX_ROLES]:
        waiters.add_metric([role, node], position)
    yield waiters


def _is_gone(row: dict[str, Any]) -> bool:
    if row["holder"] in (None, PAUSED):
        return False
    return row["holder_status"] not in (MemberStatus.ALIVE, MemberStatus.LEAVING)


def _slot_metric(slots: list[dict[str, Any]]) -> Metric:
    """Return the gauge of each role's latest slot. `slots` is ordered newest first."""
    gauge = _gauge(
        "slot_begun_timestamp_seconds",
        "When a role's latest slot started, by its outcome: done, failed, cut_off, running, unknown.",
        labels=("role", "outcome"),
    )
    seen = set()
    for run in slots:
        if run["role"] not in seen and run["begun"] is not None:
            seen.add(run["role"])
            outcome = run["fate"] if run["fate"] != "ended" else "failed" if run["exit_code"] else "done"
            gauge.add_metric([run["role"], outcome], _timestamp(run["begun"]))
    return gauge


def _gauge(
    name: str, text: str, value: float | None = None, labels: tuple[str, ...] = ()
) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"polity_{name}", text, value=value, labels=labels or None)


def _by_state(name: str, text: str, states: dict[str, int]) -> Metric:
    gauge = _gauge(name, text, labels=("state",))
    for state, count in states.items():
        gauge.add_metric([state], count)
    return gauge


def _timestamp(utc: str) -> float:
    return datetime.fromisoformat(utc).timestamp()
