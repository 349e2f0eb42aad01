"""Each way in which a job with `--conflict-exit-code 0` exits without starting its command.

The line is silent only if the slot has started elsewhere. `tests/real/cluster/test_cron.py` has two more
ways: a slot that another job has used, and a line that waits until the next line arrives.
"""

import re

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.operations.drains import DrainWatch
from polity_cli.errors import Drained, NoQuorum, SlotTaken
from polity_cli.roles.run.slots import retries as slot_retries
from polity_cli.roles.run.slots import runs
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall
from tests.proofs.simulation.runs.retries import SLOT, Script, line_on, simulate

LAST_NIGHT, NEXT_NIGHT = "2026-11-23T03:00Z", "2026-11-25T03:00Z"
HUNG = line_on("n0", 0.0, slot=LAST_NIGHT, seconds=80.0)
OUSTED = RunPlan(0.0, "n0", seconds=60.0, obeys_s=9.0), Incident(2.0, "n2", Kind.CUT_OFF_HOLDER)
"""The next winner must wait for the lease of n0."""
WITHIN_10 = (("start_within_s", 10.0),)


def script(*of: RunPlan | Incident, codes: tuple[int | None, ...] = (0,), **fields) -> Script:
    return Script(plan_of(*of)._replace(has_direct_way=True), codes, line="0 3 * * *", **fields)


NOT_RUN = {
    "last night's job hangs": (script(HUNG, line_on("n1")), "n0 holds leader"),
    "last night's job hangs on this node": (script(HUNG, line_on("n0")), "is already running on n0"),
    "a lock is held": (script(RunPlan(0.0, "n0", 80.0), line_on("n1")), "n0 holds leader"),
    "a node was elected": (script(Incident(0.0, "n0", Kind.ELECT), line_on("n1")), "n0 holds leader"),
    "an elected node is dead": (
        script(Incident(0.0, "n0", Kind.ELECT), Incident(1.0, "n0", Kind.CRASH), line_on("n1", 30.0)),
        "is failed in Serf",
    ),
    "--wait-for is over": (script(HUNG, line_on("n1", wait=True, wait_for_s=10.0)), "n0 holds leader"),
    "no node is fit": (script(line_on("n1"), unfit=("n1",)), "n1 is not fit"),
    "no node is fit within --wait-for": (
        script(line_on("n1", wait=True, wait_for_s=10.0), unfit=("n1",)),
        "n1 is not fit",
    ),
    "an unfit node finds no quorum": (
        script(line_on("n1"), Incident(0.0, "n1", Kind.SCATTER), unfit=("n1",)),
        "n1 is not fit",
    ),
    "there is no quorum": (
        script(Incident(0.0, "n1", Kind.SCATTER), line_on("n1")),
        "no quorum for leader",
    ),
    "there is no quorum for an ID, which reads nothing before its election": (
        script(Incident(0.0, "n1", Kind.SCATTER), line_on("n1"))._replace(line=""),
        "it is not known whether",
    ),
    "the use is in doubt": (
        script(line_on("n1", stalls=(Stall("use_slot", 2.0),)), Incident(2.0, "n1", Kind.REACH_FEW, ("n2",))),
        "may have been recorded as used",
    ),
    "the winner frees the slot that the others found used": (
        script(
            line_on("n0", stalls=(Stall("use_slot", 3.0, is_after=True),)), line_on("n1", 2.0), codes=(None,)
        ),
        "can still be started",
    ),
    "the winner is stopped": (script(*OUSTED, line_on("n1", 4.0, wait_limit_s=2.0)), "interrupted"),
    "a later slot was the first of all": (
        script(line_on("n0", 0.0, slot=NEXT_NIGHT), line_on("n1", 5.0)),
        f"the later run for {NEXT_NIGHT} has already started",
    ),
    "a later slot came first": (
        script(line_on("n0", 0.0, slot=LAST_NIGHT), line_on("n0", 3.0, slot=NEXT_NIGHT), line_on("n1", 6.0)),
        f"the command for {NEXT_NIGHT} started first",
    ),
    "the slot is too old": (script(line_on("n1", 11.0), options=WITHIN_10), "--start-within is 10 s"),
    "the slot gets too old in the queue": (
        script(HUNG._replace(seconds=20.0), line_on("n1", wait=True), options=WITHIN_10),
        "--start-within is 10 s",
    ),
    "the slot gets too old in the hand-over": (
        script(*OUSTED, line_on("n1", 4.0), options=WITHIN_10),
        "--start-within is 10 s",
    ),
}

RUN_ELSEWHERE = {
    "it runs": script(line_on("n0", seconds=20.0), line_on("n1", 2.0)),
    "it has ended": script(line_on("n0"), line_on("n1", 5.0)),
    "it starts at the same moment": script(line_on("n0"), line_on("n1")),
    "its winner waits for an earlier command": script(*OUSTED, line_on("n2", 4.0), line_on("n1", 5.0)),
    "a fit node starts late": script(line_on("n1"), line_on("n0", 50.0), unfit=("n1",)),
    "an unfit node waits": script(line_on("n1", wait=True), line_on("n0", 5.0), unfit=("n1",)),
    "it is too old here": script(line_on("n0"), line_on("n1", 11.0), options=WITHIN_10),
    "a later slot has followed": script(
        line_on("n0"), line_on("n0", 4.0, slot=NEXT_NIGHT), line_on("n1", 8.0)
    ),
}


@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize("way", NOT_RUN)
def test_a_slot_that_no_node_starts_is_reported(way: str, retries: int) -> None:
    night, cause = NOT_RUN[way]
    simulation = simulate(night._replace(retries=retries))
    assert simulation.starts == []
    assert any(cause in said for _, said in simulation.reports.values()), simulation.environment.lines
    assert not retries or all(code for code, _ in simulation.reports.values())


@pytest.mark.parametrize(
    ("way", "advice"),
    [
        ("last night's job hangs", "polity job history leader"),
        ("the slot is too old", "polity job run leader"),
        ("a later slot came first", "polity job run leader"),
    ],
)
def test_the_mail_of_an_added_job_has_no_slots_terms_or_roles(way: str, advice: str) -> None:
    night, _ = NOT_RUN[way]
    simulation = simulate(night._replace(retries=0, options=(*night.options, ("is_added", True))))
    mails = "\n".join(said for _, said in simulation.reports.values())
    assert f"`{advice}`" in mails
    assert not re.search("slot|term|role|--rerun", mails)


@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize("way", RUN_ELSEWHERE)
def test_a_slot_that_another_node_starts_is_not_reported(way: str, retries: int) -> None:
    simulation = simulate(RUN_ELSEWHERE[way]._replace(retries=retries))
    assert [start.slot for start in simulation.starts] == [SLOT]
    assert simulation.reports == {}


def test_a_skipped_slot_is_reported_even_if_the_log_cannot_be_read(monkeypatch) -> None:
    def fail(*_, **__):
        raise NoQuorum("no answer")

    monkeypatch.setattr(Session, "tenures", fail)
    simulation = simulate(NOT_RUN["a later slot came first"][0]._replace(retries=0))
    assert f"the later run for {NEXT_NIGHT} has already started" in simulation.reports["n1"][1]


def with_id(*of: RunPlan, code: int = 0) -> Script:
    return script(*of, codes=(code,), retries=0)._replace(line="")


def test_a_rollback_is_reported_except_with_an_injected_bug(monkeypatch) -> None:
    rollback = with_id(line_on("n0"), line_on("n0", 4.0, slot=NEXT_NIGHT), line_on("n1", 8.0))
    code, said = simulate(rollback).reports["n1"]
    assert (code, "sorts too early" in said) == (0, True)
    monkeypatch.setattr(runs, "_earlier_id_error", lambda *_: None)
    assert simulate(rollback).reports == {}


def test_a_failed_id_is_silent_except_with_an_injected_bug(monkeypatch) -> None:
    repeated = with_id(line_on("n0"), line_on("n1", 5.0), code=7)
    assert simulate(repeated).reports == {"n0": (7, "")}
    monkeypatch.setattr(runs, "_failed_id_error", lambda *_: SlotTaken("it has failed", is_news=True))
    assert simulate(repeated).reports["n1"] == (0, "polity: it has failed")


@pytest.fixture
def drained_n1(monkeypatch) -> None:
    def check(self, session, *_, **__):
        if session.node == "n1":
            raise Drained("n1 is drained")

    monkeypatch.setattr(DrainWatch, "check", check)


@pytest.mark.usefixtures("drained_n1")
@pytest.mark.parametrize(
    ("options", "other_at_s", "gives_up"),
    [
        ({}, 0.0, False),
        ({}, 9.0, False),
        ({}, 12.0, True),
        ({"retries": 1}, 50.0, False),
        ({"line": "0 3 * * *"}, 50.0, False),
    ],
)
def test_a_drained_node_waits_ten_seconds_for_an_id_without_retries(options, other_at_s, gives_up) -> None:
    simulation = simulate(with_id(line_on("n1"), line_on("n0", other_at_s))._replace(**options))
    assert [start.node for start in simulation.starts] == ["n0"]
    report = f"polity: nothing was started for leader (run for {SLOT}): n1 is drained"
    assert simulation.reports == ({"n1": (0, report)} if gives_up else {})


@pytest.mark.usefixtures("drained_n1")
def test_an_injected_bug_that_waits_as_long_as_for_cron_is_found(monkeypatch) -> None:
    monkeypatch.setattr(slot_retries, "_DRAINED_WAIT_FOR_ID_S", runs.MAY_TAKE_S)
    assert simulate(with_id(line_on("n1"), line_on("n0", 12.0))).reports == {}
