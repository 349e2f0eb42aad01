"""What status and metrics show for a mirror, based on the state of each replica."""

from types import SimpleNamespace

import pytest

from polity_cli.core.consensus import rescue
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import Tenure, marked_claim
from polity_cli.core.wire.mirrors import has_only_copy
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import StillWorking
from polity_cli.monitoring.http.metrics import _mirrors
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import node_checks
from polity_cli.services.units.setup import mirrors
from polity_cli.services.units.storage.mirror import drbd, marks
from polity_cli.services.units.storage.mirror.findings import MirrorView, fields_of
from polity_cli.services.units.storage.mirror.rules import Current, MirrorLink, ReplicaState
from polity_cli.system.clock import Deadline, utc
from tests.monitoring.status.facts import NOW, evaluate, held, service
from tests.proofs.mirror.pair import CONSISTENT, DISKLESS, INCONSISTENT, UP_TO_DATE

ALONE = ReplicaState(MirrorLink.CONNECTING, UP_TO_DATE, was_proven=True)
WHOLE = ReplicaState(MirrorLink.CONNECTED, UP_TO_DATE, UP_TO_DATE)


def report(phase, replica, current, **options):
    marked = () if current is Current.BOTH else ("db1", NOW - 60)
    fields = fields_of(MirrorView("r0", replica, current, *marked), **options)
    why = fields["mirror_obstacle"]
    return WorkReport(
        "web", "service", "tie", fence="disk", phase=phase, why=why, seat="web", term=1, **fields
    )


def judged(facts, **works):
    return evaluate(
        [facts], NOW, reports={node: NodeReport(clock_at=NOW, work=(work,)) for node, work in works.items()}
    )


def test_a_mirror_in_sync_reports_no_problem():
    holder = report("up", WHOLE, Current.BOTH)
    assert not judged(service(held("db1")), db1=holder, db2=report("standby", WHOLE, Current.BOTH)).problems
    assert not has_only_copy("db1", holder)


@pytest.mark.parametrize(
    ("replica", "words", "ratio"),
    [
        (ALONE, "is degraded", 0),
        (WHOLE._replace(peer_disk=DISKLESS), "has a disk only on db1", 0),
        (WHOLE._replace(peer_disk=INCONSISTENT, synced_percent=40), "40% done", 0.4),
    ],
)
def test_a_mirror_with_one_current_copy_is_a_warning(replica, words, ratio):
    holder = report("up", replica, Current.OWN)
    work = judged(service(held("db1")), db1=holder)
    (problem,) = work.problems
    assert (problem.level, problem.kind) == ("warning", "degraded_mirror")
    assert words in problem.text
    assert _mirrors(work.data()["services"]).samples[0].value == ratio
    assert has_only_copy("db1", holder)


def test_a_copy_is_catching_up_until_it_could_take_over():
    holder = report("up", WHOLE._replace(is_primary=True), Current.BOTH)
    synced = WHOLE._replace(is_peer_primary=True)
    (problem,) = judged(
        service(held("db1")), db1=holder, db2=report("standby", synced, Current.BOTH)
    ).problems
    assert "is resyncing to db2: 99% done" in problem.text
    proven = report("standby", synced._replace(was_proven=True), Current.BOTH)
    assert not judged(service(held("db1")), db1=holder, db2=proven).problems


@pytest.mark.parametrize(("disks", "kib"), [("UpToDate/UpToDate", 4096), ("UpToDate/Inconsistent", 0)])
def test_blocks_count_as_out_of_sync_only_between_up_to_date_disks(monkeypatch, disks, kib):
    status = f" 0: cs:VerifyS ro:Primary/Secondary ds:{disks} C r-----\n    ns:0 ep:1 wo:f oos:4096\n"
    monkeypatch.setattr(drbd, "status", lambda: status)
    assert drbd.observe(0).out_of_sync_kib == kib


def test_out_of_sync_blocks_are_a_warning_and_leave_the_standby_eligible():
    standby = report("standby", WHOLE._replace(out_of_sync_kib=4096), Current.BOTH)
    (problem,) = judged(service(held("db1")), db1=report("up", WHOLE, Current.BOTH), db2=standby).problems
    assert (problem.level, problem.kind) == ("warning", "degraded_mirror")
    assert "4,096 KiB out of sync" in problem.text
    assert not standby.mirror_obstacle


def test_a_disk_not_confirmed_as_the_current_copy_is_reported_even_while_the_service_runs():
    holder = report("up", ALONE._replace(is_primary=True), Current.UNCONFIRMED)
    (problem,) = judged(service(held("db1")), db1=holder).problems
    assert problem.level == "warning"
    assert "accept-loss web` on db1" in problem.hint


def test_frozen_writes_are_an_error():
    assert (
        judged(service(held("db1")), db1=report("up", ALONE, Current.BOTH, is_stalled=True)).level == "error"
    )


def test_a_stale_copy_blocks_the_role_only_once_the_holder_is_known_to_be_gone():
    stale = report("unfit", ALONE, Current.OTHER)
    assert judged(service(held("db1"), waiting=()), db2=stale).level == "warning"
    work = judged(service(held("db1"), waiting=(), idle="lease_over"), db2=stale)
    assert [problem.kind for problem in work.problems] == ["blocked", "degraded_mirror"]
    assert f"db1 has had the only up-to-date copy of r0 since {utc(NOW - 60)}" in work.problems[0].text


def test_the_data_loss_hint_names_the_node_with_the_better_copy():
    rebooted = report("unfit", ReplicaState(MirrorLink.CONNECTING, CONSISTENT), Current.OWN)
    work = judged(service(held("db1"), waiting=(), idle="lease_over"), db1=rebooted)
    assert "accept-loss web` on db1" in work.problems[0].hint


def test_data_loss_cannot_be_accepted_while_the_current_copy_is_up(monkeypatch):
    current = NodeReport(work=(report("standby", ALONE, Current.OWN),))
    monkeypatch.setattr(mirrors, "read_reports", lambda *_, **__: {"db1": current})
    with pytest.raises(StillWorking, match="db1 is up"):
        mirrors._check_no_better_copy(SimpleNamespace(node="db2"), "web", Deadline(1))


def test_a_drain_notices_a_mirror_that_has_degraded_meanwhile(monkeypatch):
    current = NodeReport(work=(report("standby", ALONE, Current.OWN),))
    monkeypatch.setattr(node_checks, "read_view", lambda *_, **__: View(reports={"db1": current}))
    monkeypatch.setattr(node_checks, "check_quorum_without_node", lambda *_: None)
    monkeypatch.setattr(node_checks.NodeChecks, "_needed_for_quorum", lambda *_: None)
    assert "only up-to-date copy" in str(node_checks.NodeChecks("db1", None).obstacle_to_shutdown(None, {}))


def test_after_a_rescue_it_is_unknown_which_copy_is_current():
    copy = marks.Copy("db1", "A")
    tenure = Tenure(3, copy.holder, marked_claim(bytes(8), marks._BY_RULE))
    rescued = rescue._decided("mark", Register(tenure=tenure, confirmed=tenure), ZERO, b"12345678", 0, 100)
    assert marks.Mark("mark", tenure).seen_by(copy) is Current.OWN
    assert marks.Mark("mark", rescued.tenure).seen_by(copy) is Current.UNKNOWN
