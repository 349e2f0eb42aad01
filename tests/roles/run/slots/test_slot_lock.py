"""Which of several runs keeps waiting for a scheduled time."""

from polity_cli.roles.run.slots.slot_lock import SlotLock

AT_3, AT_4, AT_5 = (f"2026-12-21T0{hour}:00Z" for hour in (3, 4, 5))


def test_the_run_for_the_latest_time_takes_over(tmp_path):
    first, second, third = (SlotLock(f"{tmp_path}/turn", slot) for slot in (AT_3, AT_4, AT_5))
    assert [first.other(), first.other(), second.other()] == ["", "", ""]
    assert (first.other(), second.other()) == (AT_4, "")
    assert third.other() == ""
    assert (second.other(), third.other()) == (AT_5, "")


def test_only_the_first_of_two_local_runs_waits_for_a_slot(tmp_path):
    first, second = (SlotLock(f"{tmp_path}/turn", AT_3) for _ in range(2))
    assert (first.other(), second.other(), first.other()) == ("", AT_3, "")


def test_a_finished_run_does_not_block_others(tmp_path):
    ended, first = (SlotLock(f"{tmp_path}/turn", slot) for slot in (AT_4, AT_3))
    assert (ended.other(), first.other()) == ("", AT_4)
    ended.close()
    assert (first.other(), SlotLock(f"{tmp_path}/turn", AT_4).other()) == ("", "")


def test_the_last_run_removes_the_lock_file_and_a_run_that_had_it_open_uses_a_new_one(tmp_path):
    first, second, late = (SlotLock(f"{tmp_path}/turn", slot) for slot in (AT_3, AT_4, AT_5))
    assert (first.other(), second.other()) == ("", "")
    first.close()
    assert (tmp_path / "turn").exists()
    second.close()
    assert not (tmp_path / "turn").exists()
    assert (late.other(), SlotLock(f"{tmp_path}/turn", AT_3).other()) == ("", AT_5)
