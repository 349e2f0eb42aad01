"""What counts as proof that an attempt has failed.

`tests/proofs/simulation/runs/test_retries.py` has the rest.
"""

from unittest.mock import Mock

import pytest

from polity_cli.core.consensus import endings
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.tenure import VACANT, exited_claim
from polity_cli.roles.run import reasons
from polity_cli.roles.run.slots.retries import has_failed, progress_of
from polity_cli.roles.run.slots.runs import SlotOutcome, slot_runs
from polity_cli.services.units.supervisor.rules import ending, working
from tests.roles.run.slots.logs import log


@pytest.mark.parametrize(
    ("reason", "is_proof"),
    [
        ("the command ended with 7", True),
        ("the command ended with 0", False),
        (reasons.timed_out(60), True),
        (reasons.stopped(15, 143), True),
        (reasons.stopped(15, 0), False),
        (reasons.unhealthy("refused"), True),
        ("polity run was killed", True),
        ("left held by an earlier run", True),
        ("the lease of n1 was over [cron @daily; command 00ff]", True),
        ("no quorum has confirmed it for 30 s", True),
        ("the watchdog of its command was killed", True),
        ("the holder was gone for 10 s", True),
        ("maintenance", False),
        ("", False),
    ],
)
def test_only_a_failure_reason_proves_that_an_attempt_failed(reason: str, is_proof: bool) -> None:
    (run,) = slot_runs(log(("7", reason)))
    assert has_failed(run) == is_proof


def test_a_supervisor_that_loses_its_work_lock_gives_that_reason(monkeypatch) -> None:
    """`tests/roles/run/test_health.py` has the reason of a run that loses its watchdog."""
    monkeypatch.setattr(ending, "stop_work", lambda state, facts, ended, *_: ended)
    facts = Mock(leases=(Mock(lost=""), Mock(lost="it is vacant")))
    assert working._stop_if_lost_or_exiting(None, facts).lost == "its work lock is lost: it is vacant"


def test_a_gap_in_the_log_makes_the_outcome_of_an_attempt_unknown() -> None:
    """The failure may be that of a use that only a minority accepted, and the gap may hide the real one."""
    tenure = VACANT._replace(term=4, claim=b"claim--4", after=b"claim--3", slot="7")
    failed = log(("7", endings.KILLED))
    for entries in (failed, [entry_of(tenure, 0, is_chosen=True), *failed], failed[1:], []):
        assert [run.fate for run in progress_of("7", tenure, entries).runs] == [SlotOutcome.UNKNOWN]
    assert has_failed(progress_of("7", tenure._replace(term=2), failed).runs[0])


@pytest.mark.parametrize(("code", "fate"), [(0, SlotOutcome.ENDED), (7, SlotOutcome.UNKNOWN)])
def test_the_register_proves_a_success_that_the_log_has_lost(code: int, fate: SlotOutcome) -> None:
    vacancy = VACANT.filled_by("n1", bytes(8), "7").emptied(exited_claim(bytes(8), code))
    assert progress_of("7", vacancy, []).runs[0].fate is fate
