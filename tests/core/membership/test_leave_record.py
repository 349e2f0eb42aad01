"""Which starts of an agent keep a `polity leave`."""

from unittest.mock import Mock

import pytest

from polity_cli.core.config.settings import load
from polity_cli.core.membership import leave_record
from polity_cli.core.membership.leave_record import LeaveRecord, LeaveStage
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.port import LEAVING
from polity_cli.core.transport.spares import NO_CLUSTER

LEFT = {"polity-auto": LEAVING}
CANCELLED = {"polity": "voter", "polity-auto": NO_CLUSTER}


@pytest.mark.parametrize(
    ("tags", "recorded_in", "is_detached", "is_leaving"),
    [
        pytest.param({}, None, True, False, id="new node"),
        pytest.param(LEFT, "this boot", True, True, id="agent killed"),
        pytest.param(LEFT, None, True, True, id="older agent or full disk"),
        pytest.param({}, "this boot", True, True, id="Serf restarted too"),
        pytest.param(CANCELLED, "this boot", True, False, id="cancelled without an agent"),
        pytest.param({}, "last boot", True, False, id="reboot"),
        pytest.param(LEFT, "last boot", True, False, id="reboot with a tags_file"),
        pytest.param(LEFT, "this boot", False, False, id="foreground"),
    ],
)
def test_a_detached_agent_keeps_a_leave_of_this_boot(
    tmp_path, monkeypatch, tags, recorded_in, is_detached, is_leaving
):
    settings = load(state_dir=str(tmp_path))
    record = LeaveRecord(settings, "n1")
    if recorded_in:
        monkeypatch.setattr(leave_record, "boot_id", lambda: recorded_in)
        record.write(LeaveStage.WITHDRAWN)
    monkeypatch.setattr(leave_record, "boot_id", lambda: "this boot")

    voter_tags = VoterTags(settings, "n1", may_vote=True, record=record)
    if is_detached:
        voter_tags.resume_leave(tags)
    assert tags | voter_tags.changes(tags) == (LEFT if is_leaving else CANCELLED)
    assert record.read() == (LeaveStage.WITHDRAWN if is_leaving else None)


def start_container(monkeypatch, ticks):
    """With None, /proc hides the container's first process."""
    stat_field = Mock(return_value=ticks, side_effect=None if ticks else FileNotFoundError)
    monkeypatch.setattr(leave_record, "stat_field", stat_field)


@pytest.mark.parametrize(
    ("before", "after", "lasts"), [(5, 5, True), (5, 9, False), (5, None, True), (None, 5, True)]
)
def test_a_leave_ends_if_the_container_is_known_to_have_restarted(
    tmp_path, monkeypatch, before, after, lasts
):
    record = LeaveRecord(load(state_dir=str(tmp_path)), "n1")
    start_container(monkeypatch, before)
    record.write(LeaveStage.LEAVING)
    start_container(monkeypatch, after)
    assert record.read() == (LeaveStage.LEAVING if lasts else LeaveStage.STAYING)


def test_a_leave_of_0_7_0_lasts_until_the_first_restart_after_the_upgrade(tmp_path, monkeypatch):
    (tmp_path / "polity@n1.leave").write_text(f"withdrawn {leave_record.boot_id()}")
    record = LeaveRecord(load(state_dir=str(tmp_path)), "n1")
    start_container(monkeypatch, 5)
    assert record.read() == LeaveStage.WITHDRAWN
    record.write(LeaveStage.WITHDRAWN)
    start_container(monkeypatch, 9)
    assert record.read() == LeaveStage.STAYING
