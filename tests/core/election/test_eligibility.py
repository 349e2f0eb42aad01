"""Only an eligible node fills a vacancy. `tests/proofs/simulation/take_over.py` has the races."""

from functools import partial
from unittest.mock import Mock

import pytest

from polity_cli import Polity
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.election.eligibility import NotEligible, only_if_of, run_only_if
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.errors import Drained, NoQuorum, NotFit, RoleTaken
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.real.cluster.commands import NO, ask, ok

ROLE = "report"
MARK = mark_of("n1")
READ_MARK = m.Read, MARK
READ_ROLE = m.Read, ROLE
PROPOSAL = m.Stand, ROLE


@pytest.fixture
def three(simulated):
    """Three voters, at which ROLE is vacant in term 2."""
    cluster = simulated(3)
    cluster.session("n2").elect(ROLE)
    cluster.session("n2").recall(ROLE)
    return cluster


@pytest.fixture
def only_if(monkeypatch):
    return SimulatedOnlyIf(monkeypatch, ROLE)


def session_as(cluster, kind):
    """Return a session on n1. A spare's ledger knows announcements, but cannot be used for a proposal."""
    session = cluster.session("n1")
    if kind == "other user":
        session.ledger_reader = LedgerReader(None)
    elif kind == "spare":
        session._local_register = lambda *_: None
    return session


def elect(cluster, kind="voter", role=ROLE, **options):
    session = session_as(cluster, kind)
    cluster.sent.clear()
    cluster.done.clear()
    return elect_role(session, role, deadline=Deadline(15), **options)


def sent(cluster):
    return [(type(message), message.role) for message in cluster.sent]


def drain_unseen(cluster):
    with cluster.without("n1"):
        cluster.session("n3").elect(MARK, as_node="n1")


each_kind = pytest.mark.parametrize("kind", ["voter", "spare", "other user"])


@each_kind
def test_a_drained_node_proposes_nothing_although_its_ledger_missed_the_drain(three, kind):
    drain_unseen(three)
    with pytest.raises(Drained):
        elect(three, kind)
    assert set(sent(three)) == {READ_MARK, READ_ROLE}


def test_a_drained_node_does_not_win_back_a_role_that_its_ledger_shows_as_held(three):
    elect(three)
    drain_unseen(three)
    with three.without("n1"):
        three.session("n3").recall(ROLE)
    with pytest.raises(Drained):
        elect(three)


def test_an_undrained_node_wins_although_its_ledger_shows_a_drain(three):
    three.session("n1").elect(MARK)
    with three.without("n1"):
        three.session("n3").recall(MARK)
    assert elect(three).verdict is Verdict.WON


def test_a_drained_holder_keeps_its_role_although_its_ledger_shows_a_vacancy(three):
    with three.without("n1"):
        three.session("n3").elect(ROLE, as_node="n1")
    three.session("n1").elect(MARK)
    assert elect(three).verdict is Verdict.HELD


def test_a_loser_reports_a_drain_that_its_ledger_shows_if_a_quorum_confirms_it(three):
    three.session("n2").elect(ROLE)
    three.session("n1").elect(MARK)
    with pytest.raises(Drained):
        elect(three)
    with three.without("n1"):
        three.session("n3").recall(MARK)
    assert elect(three).verdict is Verdict.LOST


@each_kind
def test_silence_about_the_drain_is_no_quorum(three, kind):
    three.on_ask = lambda message: setattr(three, "down", {"n2", "n3"} if message.role == MARK else set())
    outcome = elect(three, kind)
    assert (outcome.verdict, outcome.silent) == (Verdict.NO_QUORUM, ("n2", "n3"))
    assert PROPOSAL not in sent(three)


@each_kind
@pytest.mark.parametrize(("holder", "verdict"), [("n1", Verdict.HELD), ("n2", Verdict.LOST)])
def test_a_held_role_costs_one_read_and_no_command(three, only_if, kind, holder, verdict):
    three.session(holder).elect(ROLE)
    assert elect(three, kind).verdict is verdict
    assert (sent(three), only_if.runs) == ([READ_ROLE], [])


def test_a_spare_that_has_never_heard_of_a_held_role_sends_one_read(three):
    with three.without("n1"):
        three.session("n2").elect("old")
    assert elect(three, "spare", "old").verdict is Verdict.LOST
    assert sent(three) == [(m.Read, "old")]


@pytest.mark.parametrize(
    ("kind", "messages", "rounds"),
    [
        ("voter", [READ_MARK, PROPOSAL], 2),
        ("spare", [READ_MARK, READ_ROLE, PROPOSAL], 2),
        ("other user", [READ_ROLE, READ_MARK, PROPOSAL], 3),
    ],
)
def test_a_vacancy_costs_one_more_read_which_shares_a_round_where_it_can(three, kind, messages, rounds):
    outcome = elect(three, kind)
    assert (outcome.verdict, outcome.round_trips) == (Verdict.WON, len(messages) - 1)
    assert (sent(three), len(three.done)) == (messages, rounds)


def test_the_drain_is_read_again_if_the_role_took_longer_to_read(three):
    def lose_the_first_read_of_the_role(message):
        three.down = {"n2", "n3"} if sent(three) == [READ_MARK, READ_ROLE] else set()

    three.on_ask = lose_the_first_read_of_the_role
    elect(three, "spare")
    assert sent(three)[-2:] == [READ_MARK, PROPOSAL]


def test_a_probe_proposes_nothing_and_is_valid_only_for_its_role_and_epoch(three):
    probe = VacancyProbe(also_reads=None)
    outcome = three.session("n1").elect(ROLE, fills_vacancy=False, probe=probe)
    assert (outcome.verdict, outcome.tenure.term) == (Verdict.VACANT, 2)
    assert probe.register_of(ROLE, three.record).tenure == outcome.tenure
    assert probe.register_of("other", three.record) is None
    assert probe.register_of(ROLE, three.record._replace(epoch=3)) is None


def test_the_metrics_count_each_election_once(three):
    session = session_as(three, "spare")
    counted = []
    session.voters.on_outcome = lambda purpose, verdict, _: counted.append((purpose, verdict))
    for _ in range(2):
        elect_role(session, ROLE, deadline=Deadline(15))
    assert counted == [(Purpose.ELECT, Verdict.WON), (Purpose.ELECT, Verdict.HELD)]


def test_a_run_is_left_to_make_its_own_checks(three, only_if):
    elect(three, checks_eligibility=False)
    assert (sent(three), only_if.runs) == ([PROPOSAL], [])


@each_kind
def test_only_if_decides_once_whether_a_vacancy_is_filled(three, only_if, kind):
    only_if.failing = {"n1"}
    with pytest.raises(NotEligible):
        elect(three, kind)
    assert PROPOSAL not in sent(three)
    only_if.failing = set()
    assert elect(three, kind).verdict is Verdict.WON
    assert (sent(three)[-3:], only_if.runs) == ([READ_MARK, READ_ROLE, PROPOSAL], ["n1", "n1"])


def test_only_if_does_not_run_for_a_stale_vacancy_a_used_slot_or_a_drained_node(three, only_if):
    with three.without("n1"):
        three.session("n2").elect(ROLE, slot="1")
    assert elect(three).verdict is Verdict.LOST
    three.session("n2").recall(ROLE)
    assert elect(three, slot="1").verdict is Verdict.TAKEN
    drain_unseen(three)
    with pytest.raises(Drained):
        elect(three)
    assert only_if.runs == []


def test_a_drain_during_only_if_is_noticed(three, only_if):
    only_if.meanwhile = partial(drain_unseen, three)
    with pytest.raises(Drained):
        elect(three)


def test_only_if_can_run_another_command_on_a_node_without_an_agent(three, only_if):
    def pass_the_gate():
        with admitted(three.session("n1"), Caller.OTHER, 15, on_wait=pytest.fail):
            pass

    only_if.meanwhile = pass_the_gate
    session = three.session("n1")
    assert not session.has_agent
    with admitted(session, Caller.CANDIDATE, 15):
        assert elect_role(session, ROLE, deadline=Deadline(15)).verdict is Verdict.WON


def test_a_seat_uses_the_command_of_its_role_unless_it_has_its_own():
    commands = {"pool": ("a",), "pool#2": ("b",), "pool#3": (), "plain": ()}
    tables = {role: FailoverPolicy(role, only_if=command) for role, command in commands.items()}
    session = Mock(failover_of=tables.get)
    assert [only_if_of(session, f"pool#{seat}").role for seat in (2, 3, 4)] == ["pool#2", "pool", "pool"]
    assert only_if_of(session, "plain") is None


@pytest.mark.parametrize(
    ("limit_s", "timeout_s", "is_stopped", "error"),
    [(0.05, 600, False, NotEligible), (600, 0.05, False, NoQuorum), (600, 600, True, NoQuorum)],
)
def test_a_hanging_command_is_a_loss_only_after_its_own_time_limit(limit_s, timeout_s, is_stopped, error):
    session = Mock(node="n1", stop=Stop())
    if is_stopped:
        session.stop.set()
    policy = FailoverPolicy(ROLE, only_if=("sleep", "10"), only_if_timeout=limit_s)
    with pytest.raises(error):
        run_only_if(session, policy, Deadline(timeout_s))


@pytest.mark.slow
def test_commands_and_programs_lose_on_an_ineligible_node(cluster, tmp_path, monkeypatch):
    n1, n2, _ = cluster(3, voters="agent").nodes
    config = tmp_path / "polity.toml"
    config.write_text('[roles.report]\nonly_if = "echo under repair; false"')
    monkeypatch.setenv("POLITY_CONFIG", str(config))
    cron_line = "elect", ROLE, "--quiet", "--config", str(config)
    for options in ((), ("--max", "2")):
        lost = n1.polity(*cron_line, *options)
        assert (lost.returncode, "only_if exited with status 1: under repair" in lost.stderr) == (NO, True), (
            lost
        )
    with Polity(rpc_addr=n1.rpc_addr, state_dir=n1.state_dir) as polity:
        with pytest.raises(RoleTaken, match="under repair") as caught:
            polity.run_election(ROLE).result()
        assert isinstance(caught.value, NotFit)
        ok(ask(n1, "elect", ROLE))
        assert polity.run_election(ROLE).result().term == 1
    lost = n2.polity(*cron_line)
    assert (lost.returncode, lost.stderr) == (NO, "")

    ok(ask(n2, "drain"))
    without_ledger = ask(n2, "elect", "other", "--state-dir", str(tmp_path))
    assert (without_ledger.code, without_ledger.data["error"]) == (NO, "n2 is drained")


@pytest.mark.parametrize("is_settled", [True, False])
def test_the_answer_about_the_drain_is_discarded_if_the_probe_needed_another_round(three, is_settled):
    if not is_settled:
        three.kill("n3")
        vacancy = three.ledger("n2").register(ROLE).tenure
        head = b"attempt1", three.record.polity, three.record.epoch
        three.send_query(
            "n2", m.Accept(*head, ROLE, Ballot(2**42, b"attempt1"), vacancy.filled_by("n3", b"claim--9"))
        )
    probe = VacancyProbe(also_reads=mark_of("n1"))
    three.session("n1").elect(ROLE, fills_vacancy=False, probe=probe)
    assert (probe.extra_answer() is not None) is is_settled
