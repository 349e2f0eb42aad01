"""The pure functions over a view. Unless a test changes it, db is up on n1, and n2 stands by."""

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import LEASED, PAUSED, PINNED, VACANT, Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.monitoring.view.objections import Concern, Objection, objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.progress import progress
from polity_cli.monitoring.view.standbys import standby, waiting
from polity_cli.monitoring.view.view import StandbyNote, View

LOCK = lock_of("db")
DUMP = WorkReport("dump", with_service="db")
EMPTY = {"db": []}
MIRROR = {"mirror": "r0", "fence": "disk"}


def held(node, term=1, claim=LEASED):
    return Tenure(term, node, claim)


def view(registers=(), *, n1=(), n2=(), silent=(), with_job=(), **fields):
    """Build a view. `n1` and `n2` are changes to those nodes' reports of db."""
    work = {
        "n1": WorkReport("db", phase="up", phase_s=60, seat="db", term=1)._replace(**dict(n1)),
        "n2": WorkReport("db", phase="standby")._replace(**dict(n2)),
    }
    reports = {
        node: NodeReport(work=(work[node], DUMP) if node in with_job else (work[node],))
        for node in work
        if node not in silent
    }
    registers = {"db": held("n1"), LOCK: held("n1"), **dict(registers)}
    healthy = View(registers, dict.fromkeys(work, "alive"), reports, {"db": [Place("n2", 0, 2, 0)]})
    return healthy._replace(silent=silent, **fields)


STANDBYS = {
    "healthy": (view(), "ready", True),
    "no report": (view(silent=["n2"]), "unknown", True),
    "no queue": (view(queues={}), "unknown", False),
    "failed in Serf": (view(members={"n2": "failed"}), "down", False),
    "failed start": (view(n2={"failure": "exit 1"}), "unfit", False),
    "full disk, early release": (view(reports={"n2": NodeReport(write_error="full")}), "unfit", False),
    "note from a hook": (view(silent=["n2"], notes={"db": {"n2": StandbyNote("lags")}}), "unfit", False),
    "outdated note": (view(notes={"db": {"n2": StandbyNote("lags")}}), "ready", True),
    "cannot stop": (view(n2={"phase": "blocked", "why": "busy"}), "stray", False),
    "drained": (view({mark_of("n2"): held("n2")}), "drained", False),
    "place of a dead process": (view(n2={"phase": "ended"}), "withdrawn", False),
    "holds another seat": (view({"db#2": held("n2")}, n2={"phase": "up"}), "withdrawn", False),
    "not in the queue": (view(queues=EMPTY), "not_queued", False),
}


@pytest.mark.parametrize(("given", "state", "is_waiting"), STANDBYS.values(), ids=STANDBYS)
def test_a_standby_gets_the_expected_eligibility_state(given, state, is_waiting):
    assert standby(given, "db", "n2").state.value == state
    assert waiting(given, "db") == (["n2"] if is_waiting else [])


def test_a_standby_needs_enough_seats():
    assert waiting(view(), "db#2") == []
    assert waiting(view(n2={"seats": 2}), "db#2") == ["n2"]


MOVED = {"db": held("n2", 3)}
RELEASED = {"db": held(None, 2), LOCK: held(None, 2)}
PROGRESS = {
    "up for long": (view(), "stable", "n1"),
    "just up": (view(n1={"phase_s": 4.9}), "up", "n1"),
    "starting": (view(n1={"phase": "starting"}), "starting", "n1"),
    "up in an earlier term": (view({"db": held("n1", 3)}), "starting", "n1"),
    "silent holder": (view(silent=["n1"]), "unknown", "n1"),
    "stopping": (view(n1={"phase": "stopping"}), "stopping", "n1"),
    "lock on the previous holder": (view(MOVED), "stopping", "n1"),
    "expired lock": (view(MOVED, expired_locks=["db"]), "starting", "n2"),
    "stopping without a lock": (view(MOVED | {LOCK: VACANT}, n1={"phase": "stopping"}), "stopping", "n1"),
    "stopped for a job": (view(n1={"phase": "starting", "is_down": True}), "stopped", "n1"),
    "without its mount": (view(n1={"phase": "starting", "without_mount": ("a", "b")}), "failed", "n1"),
    "failed start": (view(RELEASED, n1={"phase": "standby", "failure": "exit 1"}), "failed", "n1"),
    "old failure": (view(RELEASED, n1={"phase": "standby"}, n2={"failure": "exit 1"}), "stopped", None),
    "paused": (view(RELEASED | {"db": held(PAUSED, 3)}, n1={"phase": "standby"}), "stopped", None),
    "pinned": (view(MOVED | {LOCK: held("n1", 3, PINNED)}, n1={"is_pinned": True}), "stable", "n1"),
}


@pytest.mark.parametrize(("given", "state", "node"), PROGRESS.values(), ids=PROGRESS)
def test_the_progress_of_a_service_has_the_expected_state_and_node(given, state, node):
    found = progress(given, "db")
    assert (found.state.value, found.node) == (state, node)


OBJECTIONS = [
    (view(with_job=["n1", "n2"]), None),
    (view({LOCK: held("n1", 3, PINNED)}), Concern.PINNED),
    (view({LOCK: held("n2", 3, PINNED)}), None),
    (view({LOCK: held("gone")}), Concern.BLOCKED),
    (view({"dump": held("n1")}, with_job=["n1", "n2"]), Concern.JOB_RUNNING),
    (view({"dump": held("n1")}, with_job=["n2"], silent=["n1"]), Concern.JOB_RUNNING),
    (view({"dump": held("n1")}, with_job=["n2"], members={"n1": "failed", "n2": "alive"}), None),
    (view(n1=MIRROR | {"mirror_state": "sending"}), Concern.ONLY_COPY),
    (view(n2=MIRROR | {"mirror_state": "sending"}), None),
    (view(n2=MIRROR | {"mirror_out_of_sync_kib": 4}), Concern.OUT_OF_SYNC),
    (view({mark_of("n2"): held("n2")}), Concern.TARGET_DRAINED),
    (view(n2={"phase": "ended"}), Concern.TARGET_ABSENT),
    (view(n2={"phase": "unfit", "why": "lags"}, queues=EMPTY), Concern.TARGET_UNFIT),
    (view(n2={"failure": "exit 1"}), Concern.TARGET_SUSPECT),
    (view(silent=["n2"]), Concern.TARGET_UNKNOWN),
    (view(with_job=["n1"]), Concern.TARGET_LACKS_JOB),
]


@pytest.mark.parametrize(("given", "concern"), OBJECTIONS)
def test_each_obstacle_to_a_move_raises_the_expected_objection(given, concern):
    assert [found.concern for found in objections(given, "db", "n2")] == ([concern] if concern else [])


@pytest.mark.parametrize("operation", sorted(set(Operation) - {Operation.PIN, Operation.DISK_PIN}))
def test_force_overrides_everything_but_a_pin(operation):
    result = ruling(operation, [Objection(concern, "n1", "") for concern in Concern], force=True)
    assert [found.concern for found in result.refusals + result.waits] == [Concern.PINNED]
    assert Concern.JOB_RUNNING in [found.concern for found in result.warnings]


@pytest.mark.parametrize("operation", [Operation.TRANSFER, Operation.DRAIN, Operation.REBALANCE])
def test_each_planned_move_warns_about_blocks_that_are_out_of_sync(operation):
    found = objections(view(n1=MIRROR | {"mirror_out_of_sync_kib": 4}), "db", "n2")
    assert "4 KiB out of sync" in ruling(operation, found).warnings[0].text
