"""Guesses in place of evidence, each with a script in which `green.py` must find it."""

from math import inf

import pytest

from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.reports import store
from polity_cli.monitoring.reports.inspector import Inspector
from polity_cli.monitoring.status import node_problems
from polity_cli.monitoring.view import progress
from polity_cli.roles.run.acquiring import permission
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.reporter import Reporter
from polity_cli.services.maintenance import rollback
from tests.proofs.simulation.runs.green import Fault, Script, result_of


def _on(node, fault, **fields):
    return Script(((node, fault),), **fields)


def _nothing(*_):
    return ""


_TO_BROKEN = _on("n1", Fault.BROKEN, drains=True)
BUGS = {
    "a voter that answers can vote": ("V2", _on("n2", Fault.FULL, drains=True), NodeReport, "disk_fault", ""),
    "free space proves a write": (
        "V1",
        _on("n2", Fault.HUNG, shape="5", workers=("n0", "n2")),
        Inspector,
        "_check_ledger",
        _nothing,
    ),
    "a run that waits can start": ("V1", _on("n1", Fault.FAILED), Reporter, "on_failed_start", _nothing),
    "a place proves a run": ("V1", _on("n1", Fault.KILLED), store, "_RECONNECT_GRACE_S", inf),
    "any configuration will do": ("V1", _on("n1", Fault.TYPO), Inspector, "_config_error", _nothing),
    "any clock will do": ("V1", _on("n1", Fault.BEHIND, seed=1), node_problems, "CLOCK_OFF_S", inf),
    "any slot is taken": ("V4", _on("n1", Fault.AHEAD, seed=1), permission, "future_slot", _nothing),
    "a service that is up stays up": ("V2", _TO_BROKEN, progress, "STEADY_S", 0),
    "a command that runs is up": ("V2", _TO_BROKEN._replace(has_health=True), Holder, "has_come_up", True),
    "a failed drain keeps its mark": ("V3", _TO_BROKEN, rollback, "remove_mark", _nothing),
    "a failed start is never cleared": (
        "V4",
        _on("n1", Fault.FAILED),
        store.ReportStore,
        "_clear",
        lambda *_: {},
    ),
}
"""The promise that breaks, the script, and the owner, name and new value of an attribute."""


def is_found(name):
    promise, script, *change = BUGS[name]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*change)
        failure = result_of(script)[1]
    return failure.rpartition("\n")[2].startswith(promise) and not result_of(script)[1]
