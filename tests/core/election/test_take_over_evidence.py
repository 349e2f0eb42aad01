"""Which reports of the agents keep `polity elect --take-over` from replacing a holder."""

from unittest.mock import Mock

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.election import take_over as election
from polity_cli.core.election.take_over import SAME_RUN_S, SERF_DOWN_S
from polity_cli.core.election.timing import SETTLE_S
from polity_cli.core.transport.sightings import LAST_WIN
from polity_cli.core.wire.report import REPORT
from polity_cli.errors import Drained
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.groups import scripted_group as scripted_group


@pytest.fixture
def group(scripted_group):
    """n1 has held `report` for an hour."""
    made = scripted_group(5)
    made.session("n1").elect("report")
    made.sleep(3600)
    return made


def take_over(group, node="n2", role="report", **options):
    session = group.session(node)
    return elect_role(
        session, role, deadline=Deadline(30), takes_over=True, checks_eligibility=False, **options
    )


@pytest.mark.parametrize(("age_s", "verdict"), [(SAME_RUN_S + SETTLE_S, Verdict.LOST), (60.0, Verdict.WON)])
def test_a_win_in_the_same_run_of_cron_protects_the_holder_but_none_in_the_run_before(group, age_s, verdict):
    group.kill("n1")
    group.answers["n3", LAST_WIN] = {"age_s": age_s}
    assert take_over(group).verdict is verdict


@pytest.mark.parametrize(("down_s", "verdict"), [(SERF_DOWN_S - 1, Verdict.LOST), (SERF_DOWN_S, Verdict.WON)])
def test_a_holder_whose_agent_answers_is_replaced_only_after_a_long_outage_of_serf(group, down_s, verdict):
    group.status["n1"] = "failed"
    group.answers["n1", REPORT] = {"serf_down_s": down_s}
    assert take_over(group).verdict is verdict


def test_a_holder_that_serf_shows_as_gone_does_not_challenge_itself(group):
    group.status["n1"] = "left"
    outcome = take_over(group, "n1")
    assert (outcome.verdict, outcome.refusal) == (Verdict.HELD, None)


def test_a_failover_reports_the_previous_holder(group):
    group.kill("n1")
    assert take_over(group).previous_holder == "n1"


def test_a_winner_that_turns_out_to_be_drained_releases_only_its_own_term(group):
    group.kill("n1")
    other = group.session("n3")
    group.before("transfer", group.session("n2").elect, mark_of("n2"))
    group.before("recall", lambda: other.transfer("report", "n3"))
    with pytest.raises(Drained):
        take_over(group)
    assert other.tenure_of("report").holder == "n3"


def test_a_seat_is_taken_over_if_its_role_is_not_paused(group):
    group.session("n1").elect("report#2")
    group.kill("n1")
    assert take_over(group, role="report#2").verdict is Verdict.WON


def test_neither_a_late_turn_nor_a_hung_agent_uses_up_the_time_for_the_transfer(group, monkeypatch):
    def hang(session, node, seconds, deadline):
        group.sleep(deadline.left_s())
        return False

    monkeypatch.setattr(election, "turn_s", lambda *_, **__: 600)
    monkeypatch.setattr(election, "has_won_within", hang)
    group.kill("n1")
    assert take_over(group).verdict is Verdict.WON


def test_without_a_quorum_a_failover_ends_unless_it_should_retry(group):
    group.kill("n1", "n3", "n4")
    group.at(group.now_s + 10, group.revive, "n3")
    assert take_over(group).verdict is Verdict.NO_QUORUM
    assert take_over(group, retry=True).verdict is Verdict.WON


def test_a_lease_that_an_earlier_voter_list_granted_protects_the_holder(group, monkeypatch):
    monkeypatch.setattr(Leases, "latest", lambda *_, **__: [Mock(left_s=0, older_s=30)])
    group.kill("n1")
    assert "a lease on it has not expired" in take_over(group).refusal


def test_a_user_who_cannot_read_the_ledger_takes_over_through_the_agent(group, monkeypatch):
    monkeypatch.setattr(Session, "has_agent", True)
    session = group.session("n2")
    session.ledger_reader = LedgerReader(None)
    group.kill("n1")
    outcome = elect_role(session, "report", deadline=Deadline(30), takes_over=True, checks_eligibility=False)
    assert outcome.verdict is Verdict.WON


def test_a_refusal_names_the_holder_and_how_long_its_serf_has_been_down(group):
    group.status["n1"] = "failed"
    group.answers["n1", REPORT] = {"serf_down_s": 10.0}
    assert "still answers on n1, whose Serf has been down for only 10 of" in take_over(group).refusal
