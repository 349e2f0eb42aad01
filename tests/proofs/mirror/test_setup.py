"""Interpreting DRBD's output. `dump.txt` and `show.txt` are from drbd-utils 9.22 on DRBD 8.4.11."""

import os
import shutil
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.tenure import Tenure, marked_claim
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.setup import disk_fence
from polity_cli.services.units.setup.mirrors import check_name, check_new_replica, forget_former_mirror
from polity_cli.services.units.storage import devices, registry
from polity_cli.services.units.storage.mirror import drbd, handler, identity, keeper, marks
from polity_cli.services.units.storage.mirror.rules import DiskState, MirrorLink, ReplicaState
from polity_cli.services.units.storage.mirror.storage import MirrorStorage
from tests.proofs.simulator.source import replace_source

STATUS = """version: 8.4.11 (api:1/proto:86-101)
 0: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:0 nr:0 dw:0 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:307152
\t[>...................] sync'ed:  7.9% (285000/307152)K
 1: cs:Unconfigured

10: cs:StandAlone ro:Primary/Unknown ds:Failed/DUnknown   s-----
"""


@pytest.fixture
def texts(monkeypatch):
    texts = {name: Path(__file__).with_name(f"{name}.txt").read_text() for name in ("dump", "show")}
    texts.update(status=STATUS, sources="/dev/drbd0")
    monkeypatch.setattr(drbd, "status", lambda: texts["status"])
    monkeypatch.setattr(drbd, "run", lambda program, verb, *_: texts[verb])
    monkeypatch.setattr(devices, "sources_of", lambda _: texts["sources"].split())
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(nodename="db1"))
    monkeypatch.setattr(shutil, "which", lambda name, **_: None if "gone" in name else "/usr/bin/polity")
    return texts


def mirror():
    return MirrorStorage(Definition("db", ("srv.mount",), fence="disk"), ["/dev/drbd0"])


def test_each_device_has_its_own_state(texts):
    sending = ReplicaState(
        MirrorLink.CONNECTED, DiskState.UP_TO_DATE, DiskState.INCONSISTENT, is_primary=True
    )
    assert drbd.observe(0) == sending._replace(synced_percent=7)
    assert drbd.observe(1) == drbd.observe(2) == ReplicaState()
    assert drbd.observe(10) == ReplicaState(MirrorLink.STANDALONE, is_primary=True, is_frozen=True)


@pytest.mark.parametrize("source", ["/dev/drbd0", "/dev/drbd/by-res/r0/0"])
def test_the_settings_of_the_recipe_are_accepted(texts, source):
    texts["sources"] = source
    assert mirror().admit("db1") == []
    assert not list(mirror().problems())


@pytest.mark.parametrize(
    ("text", "old", "new", "words"),
    [
        ("dump", "fencing  ", "# ", "is missing `disk { fencing resource-and-stonith; }`"),
        ("dump", "/usr/bin/", "/gone/", 'handlers { fence-peer "/usr/bin/polity service fence-peer"; }'),
        (
            "dump",
            "common {",
            "common { net { protocol A; allow-two-primaries; }",
            "C; allow-two-primaries no;",
        ),
        ("dump", "common {", "common { net { after-sb-1pri consensus; }", "after-sb-1pri disconnect;"),
        ("show", "resource-and-stonith", "dont-care", "DRBD runs r0 without"),
        ("dump", "on db2", "on db3 { } on db2", "two hosts"),
        ("dump", "internal", "/dev/sdc", "meta-disk internal"),
        ("dump", "on db1", "on db4", "no DRBD resource defines /dev/drbd0"),
        ("status", "8.4.11", "9.2.5", "the kernel has 9.2.5"),
        ("sources", "drbd0", "drbd0 /dev/drbd1", "one /dev/drbdN"),
        ("sources", "drbd0", "data/srv", "directly on one"),
    ],
)
def test_add_and_inspection_report_what_is_wrong(texts, text, old, new, words):
    texts[text] = texts[text].replace(old, new)
    with pytest.raises((BadInput, Unfit)) as refusal:
        mirror().admit("db1")
    assert words in str(refusal.value)
    assert [problem.text for problem in mirror().problems()] == [str(refusal.value)]


def test_a_current_copy_recorded_before_the_service_was_added_makes_no_replica_discard_its_data(
    texts, monkeypatch
):
    tenure = Tenure(3, "A@db2", marked_claim(bytes(8), marks._BY_RULE))
    monkeypatch.setattr(marks, "read", lambda *_: marks.Mark("mark", tenure))
    with pytest.raises(Unfit, match="would stop the service on db1"):
        check_new_replica(SimpleNamespace(node="db1"), mirror().resource())
    texts["status"] = STATUS.replace("Primary/Secondary", "Secondary/Primary")
    check_new_replica(SimpleNamespace(node="db1"), mirror().resource())
    texts["status"] = STATUS.replace("SyncSource", "StandAlone")
    check_new_replica(SimpleNamespace(node="db2"), mirror().resource())
    with pytest.raises(Unfit, match="could overwrite the copy on db1"):
        check_new_replica(SimpleNamespace(node="db1"), mirror().resource())


def test_removing_the_service_clears_the_verified_flag_of_its_replica(texts, monkeypatch, tmp_path):
    texts["dump"] = texts["dump"].replace("fence-peer ", "# ")
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path))
    monkeypatch.setattr(disk_fence, "storage_of", lambda _: mirror())
    handler.Note("r0", 0, "A", "db", was_proven=True).save()
    disk_fence.leave(None, Definition("db", ("srv.mount",), fence="disk"), had_fence=True)
    assert handler.Note.load("r0") == handler.Note("r0", 0, "A", "db", was_proven=False)


@pytest.mark.parametrize(("mounts", "stays"), [(("opt.mount",), False), (("srv.mount", "opt.mount"), True)])
def test_dropping_the_mount_clears_the_verified_flag_of_its_replica(
    texts, monkeypatch, tmp_path, mounts, stays
):
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path))
    monkeypatch.setattr(registry, "storage_of", lambda line: mirror() if "srv.mount" in line.mounts else None)
    handler.Note("r0", 0, "A", "db", was_proven=True).save()
    forget_former_mirror(
        Definition("db", ("srv.mount",), fence="disk"), Definition("db", mounts, fence="disk")
    )
    assert handler.was_proven("r0") == stays


def test_the_last_removal_warns_of_frozen_writes(texts, monkeypatch, tmp_path):
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path))
    monkeypatch.setattr(disk_fence, "storage_of", lambda _: mirror())
    monkeypatch.setattr(disk_fence, "session_for", nullcontext)
    monkeypatch.setattr(disk_fence, "_why_keep", lambda *_: "")
    news = disk_fence.leave(None, Definition("db", ("srv.mount",), fence="disk"), had_fence=True)
    assert "may freeze its writes when the link fails: DRBD keeps calling polity" in news


def test_a_primary_without_its_peer_is_not_adopted(texts):
    texts["status"] = STATUS.replace("SyncSource", "WFConnection")
    with pytest.raises(Unfit, match="cannot verify that this copy is up to date"):
        mirror().admit("db1")


@pytest.mark.parametrize(
    ("setting", "count"), [("resource-only", 0), ("dont-care; quorum 2", 0), ("dont-care", 1)]
)
def test_another_fence_gets_a_warning_unless_drbd_guards_itself(texts, setting, count):
    texts["show"] = texts["show"].replace("resource-and-stonith", setting)
    assert len(list(mirror().problems_without_fence())) == count


def test_a_role_and_its_resource_have_the_same_names_on_all_nodes():
    services = {"db": {"db2": WorkReport("db", fence="disk", phase="standby", mirror="r0")}}
    check_name("db", "r0", services)
    check_name("mail", "r1", services)
    for role, resource in (("db", "r1"), ("mail", "r0")):
        with pytest.raises(BadInput, match="db uses the DRBD resource r0 on db2"):
            check_name(role, resource, services)


def test_a_failing_fence_peer_handler_exits_with_1_even_without_standard_streams():
    script = '"$0" -m polity_cli service fence-peer <&- >&- 2>&-'
    assert (
        subprocess.run(["/bin/sh", "-c", script, sys.executable], env={"DRBD_RESOURCE": "none"}).returncode
        == 1
    )


def test_a_pending_resize_is_a_warning(texts, monkeypatch):
    monkeypatch.setattr(identity, "needs_resize", lambda _: True)
    (problem,) = mirror().problems()
    assert problem.effect == "doubtful"
    assert "drbdadm resize r0" in problem.hint


@pytest.mark.parametrize(
    ("link", "after_s", "state"),
    [("WFBitMapS", 10, "sending"), ("WFBitMapS", 70, "frozen"), ("SyncSource", 70, "sending")],
)
def test_a_resync_that_never_starts_is_reported_as_frozen(texts, monkeypatch, tmp_path, link, after_s, state):
    texts["status"] = STATUS.replace("SyncSource", link)
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path))
    monkeypatch.setattr(identity, "disk_id", lambda _: "A")
    monkeypatch.setattr(keeper.MirrorController, "update_mark", lambda *_, **__: None)
    storage = mirror()
    for now_s in range(after_s):
        replace_source(monkeypatch, boottime_s=lambda now_s=now_s: now_s)
        condition = storage.check_holder(SimpleNamespace(client=None))
    assert condition.fields["mirror_state"] == state
    assert bool(condition.problems) == (state == "frozen")
    assert condition.unfit is None
