"""The checkers report each kind of violation, and accept the correct behaviour that is closest to it."""

import json

import pytest

from tests.real.cloud import checkers
from tests.real.cloud.checkers import OVERLAP, Answer, History, Violation

ADVICE = json.dumps({"error": "no quorum", "hint": "too many voters are gone. Run `polity status`"})


def answers(*codes):
    return [Answer(f"n{number}", code, '{"polity": "new"}') for number, code in enumerate(codes, 1)]


def status(*kinds, jobs=("backup",)):
    problems = [{"role": "backup", "kind": kind} for kind in kinds]
    return {"headline": "", "problems": problems, "jobs": [{"role": job} for job in jobs]}


@pytest.fixture
def history():
    history = History()
    history.check_cluster({"n1": "old"})
    history.check_terms("report", [(5, "n1")])
    history.record_job("backup", has_failed=True)
    return history


def test_a_cron_run_has_at_most_one_winner():
    checkers.check_one_winner(answers(0, 3, 6))
    checkers.check_one_winner(answers(5, 5, 5))
    with pytest.raises(Violation, match="F1: n1 and n3"):
        checkers.check_one_winner(answers(0, 3, 0))


@pytest.mark.parametrize("codes", [(3, 3, 3), (0, 3, 8), (0, 5, 3), (0, 0, 3)])
def test_elections_have_resumed_only_with_a_winner_and_no_error(codes):
    assert checkers.is_decided(answers(3, 0, 3))
    assert not checkers.is_decided(answers(*codes))


def test_only_a_rescue_replaces_the_cluster(history):
    with pytest.raises(Violation, match="F2: n2"):
        history.check_cluster({"n1": "old", "n2": "new"})
    history.check_rescues(answers(3, 0))
    with pytest.raises(Violation, match="F2: n1"):
        history.check_cluster({"n1": "old", "n2": "new"})


@pytest.mark.parametrize(("codes", "number"), [((0, 0), "F2"), ((8, 8), "F4")])
def test_exactly_one_rescue_succeeds(history, codes, number):
    with pytest.raises(Violation, match=number):
        history.check_rescues(answers(*codes))


@pytest.mark.parametrize("wins", [[(4, "n1")], [(5, "n2")], [(6, "n1"), (6, "n2")]])
def test_terms_rise_and_have_one_holder(history, wins):
    history.check_terms("report", [(5, "n1")])
    history.check_terms("other", [(3, "n1"), (1, "n2")])
    with pytest.raises(Violation, match="F3"):
        history.check_terms("report", wins)


def test_no_term_continues_after_a_rescue(history):
    history.check_rescues(answers(0))
    with pytest.raises(Violation, match="F3"):
        history.check_terms("report", [(5, "n1")])


def test_needless_advice_to_rescue_is_reported():
    checkers.check_no_rescue_advice([Answer("n1", 8, stderr="If you have used `polity voters rescue`, ...")])
    with pytest.raises(Violation, match=r"F5.*no quorum"):
        checkers.check_no_rescue_advice([Answer("n1", 5, ADVICE)])


@pytest.mark.parametrize("work", [status(), status("one_node"), status(jobs=())])
def test_a_failure_stays_until_the_job_succeeds(history, work):
    history.check_status(status("cut_off"))
    with pytest.raises(Violation, match="F6: backup has failed"):
        history.check_status(work)
    history.record_job("backup", has_failed=False)
    history.check_status(work)
    with pytest.raises(Violation, match="F6: backup has succeeded"):
        history.check_status(status("failed"))


def test_a_rescue_may_lose_a_failed_job_but_not_show_it_as_healthy(history):
    history.check_rescues(answers(0))
    history.check_status(status(jobs=()))
    history.check_status(status("lost_result"))
    with pytest.raises(Violation, match="F6"):
        history.check_status(status())


def test_a_lock_may_be_lost_but_not_shared():
    checkers.check_no_overlap(answers(0, 0, 122))
    with pytest.raises(Violation, match="F7: n2"):
        checkers.check_no_overlap(answers(0, OVERLAP))


def test_no_zone_may_have_the_votes_that_the_quorum_needs():
    assert checkers.survives_any_zone("aabbc", 3)
    assert not checkers.survives_any_zone("aaabc", 3)
    assert not checkers.survives_any_zone("aabc", 3)


@pytest.mark.parametrize("code", [1, 2, -11])
def test_a_command_may_fail_but_not_crash(code):
    checkers.check_no_crash(Answer("n1", 8))
    with pytest.raises(Violation, match="F10"):
        checkers.check_no_crash(Answer("n1", code))
