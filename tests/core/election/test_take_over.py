"""When `polity elect --take-over` replaces a holder. `tests/proofs/simulation/take_over.py` has the races."""

import operator
import os
import signal
from functools import partial

import pytest

from polity_cli import BadInput, LostElection, Polity
from polity_cli.core.client.client import Client
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PAUSED, PINNED, VACANT
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election import attempt
from polity_cli.core.election import take_over as election
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.seat_choice import SeatChoice
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.operations import uses
from polity_cli.devcluster import wait_for
from polity_cli.errors import Drained, NoQuorum, NotFit, OutcomeUnknown
from polity_cli.roles.failover.policy import stagger_s
from polity_cli.system.clock import Deadline
from polity_cli.testing import FakeCluster
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.real.cluster.commands import NO, NO_QUORUM, OK, ask, ok
from tests.real.cluster.cron_run import cron_run, serf_queries


@pytest.fixture
def five(simulated):
    """Five simulated voters, of which n1 holds `report`."""
    cluster = simulated(5)
    cluster.session("n1").elect("report")
    return cluster


def take_over(cluster, timeout_s=15, role="report", **options):
    outcome = elect_role(
        cluster.session("n2"), role, deadline=Deadline(timeout_s), takes_over=True, **options
    )
    return outcome.verdict, outcome.refusal or ""


@pytest.mark.parametrize("status", ["failed", "left", None])
def test_a_holder_that_is_gone_is_replaced(five, status):
    five.kill("n1")
    five.status["n1"] = status
    assert take_over(five, reason="cron") == (Verdict.WON, "")
    latest = five.session("n3").tenures("report")[0]
    assert (latest.holder, latest.term, latest.reason) == ("n2", 3, "the holder was gone for 5 s: cron")


def test_a_holder_that_serf_shows_alive_stays_even_if_its_voter_is_down(five):
    five.down.add("n1")
    assert take_over(five, timeout_s=1) == (Verdict.LOST, "")


def test_a_holder_that_returns_for_a_moment_stays(five):
    five.kill("n1")
    five.at(4.0, five.revive, "n1")
    five.at(4.5, five.kill, "n1")
    assert take_over(five) == (Verdict.LOST, "")


def test_a_forgotten_holder_that_answers_queries_stays(five):
    five.status["n1"] = None
    verdict, refusal = take_over(five)
    assert verdict is Verdict.LOST
    assert "still answers on n1" in refusal


def test_too_short_a_timeout_is_an_error_and_not_a_lost_election(five):
    five.kill("n1")
    with pytest.raises(NoQuorum, match="could not confirm in time"):
        take_over(five, timeout_s=3)


def test_a_takeover_fails_with_no_quorum_if_the_local_serf_sees_most_nodes_as_failed(five):
    five.kill("n1")
    five.at(2.0, five.status.update, n3="failed", n4="failed")
    with pytest.raises(NoQuorum, match="could not confirm in time"):
        take_over(five)


def test_a_failover_needs_the_votes_that_the_quorum_function_requires(five):
    five.kill("n1")
    assert take_over(five, quorum_func=lambda voters: voters)[0] is Verdict.NO_QUORUM


def pin(session):
    with session.changing_work_locks():
        session.elect(lock_of("report"), mark=PINNED)


def record_service(session):
    uses.record(session, "report", RoleUse(Kind.SERVICE), session.tenure_of("report"), Deadline(5))


@pytest.mark.parametrize(
    ("protect", "cause"),
    [
        (pin, "pinned"),
        (lambda session: session.transfer("report", "n1", anew=True, mark=PINNED), "pinned"),
        (lambda session: session.transfer("report", "n1", anew=True, leased=True), "a job or a service"),
        (lambda session: session.leases.renew("report", 1, 60, deadline=Deadline(5)), "has not expired"),
        (lambda session: session.elect(mark_of("n1")), "n1 is drained"),
        (lambda session: session.transfer("report", PAUSED, anew=True), ""),
    ],
)
@pytest.mark.parametrize("answers", [{}, {"n1": {"serf_down_s": 60.0}}], ids=["dead", "without-serf"])
def test_a_protected_role_stays_although_the_candidates_ledger_missed_that(
    five, monkeypatch, protect, cause, answers
):
    monkeypatch.setattr(Client.dialer, "ask_agents", lambda *_: iter(answers.items()))
    with five.without("n2"):
        protect(five.session("n1"))
    before = five.session("n3").tenure_of("report")
    five.kill("n1")
    verdict, refusal = take_over(five)
    assert verdict is Verdict.LOST
    assert cause in refusal
    assert five.session("n3").tenure_of("report") == before


def test_an_elected_holder_and_its_successor_are_replaced_although_the_role_was_once_a_service(five):
    five.session("n1").transfer("report", "n5")
    record_service(five.session("n5"))
    five.kill("n5")
    assert take_over(five) == (Verdict.WON, "")
    five.kill("n2")
    outcome = elect_role(five.session("n3"), "report", deadline=Deadline(30), takes_over=True)
    assert outcome.previous_holder == "n2"


def test_a_service_stays_after_a_rescue_has_removed_the_mark_of_its_lease(five):
    session = five.session("n1")
    record_service(session)
    held = session.tenure_of("report")
    assert attempt.why_protected(session, "report", held._replace(after=held.claim), lambda: Deadline(5))


def test_a_drained_node_does_not_take_over(five):
    with five.without("n2"):
        five.session("n3").elect(mark_of("n2"), as_node="n2")
    five.kill("n1")
    with pytest.raises(Drained):
        take_over(five)
    assert five.session("n3").tenure_of("report").term == 1


def test_a_node_that_is_drained_just_before_its_transfer_releases_the_role(five):
    five.kill("n1")
    five.before("transfer", lambda: five.session("n2").elect(mark_of("n2")))
    with pytest.raises(Drained):
        take_over(five)
    assert five.session("n3").tenure_of("report")[:2] == (4, None)


@pytest.mark.parametrize("unanswered", ["query", "recall"])
def test_the_outcome_is_unknown_if_a_drained_winner_loses_its_quorum(five, unanswered):
    def drain():
        five.session("n2").elect(mark_of("n2"))
        five.before(unanswered, five.kill, "n3", "n4")

    five.kill("n1")
    five.before("transfer", drain)
    with pytest.raises(OutcomeUnknown):
        take_over(five)


@pytest.fixture
def only_if(monkeypatch):
    return SimulatedOnlyIf(monkeypatch, "report")


def test_only_if_decides_whether_a_node_takes_over(five, only_if):
    five.kill("n1")
    only_if.failing = {"n2"}
    with pytest.raises(NotFit):
        take_over(five)
    only_if.failing = set()
    assert (take_over(five), only_if.runs) == ((Verdict.WON, ""), ["n2", "n2"])


def test_only_if_does_not_run_for_a_protected_role(five, only_if):
    pin(five.session("n1"))
    five.kill("n1")
    assert (take_over(five)[0], only_if.runs) == (Verdict.LOST, [])


@pytest.mark.parametrize("change", [lambda five: five.revive("n1"), lambda five: pin(five.session("n3"))])
def test_a_holder_that_returns_or_is_protected_during_only_if_stays(five, only_if, change):
    five.kill("n1")
    only_if.meanwhile = partial(change, five)
    assert take_over(five)[0] is Verdict.LOST


def test_a_pause_of_the_first_seat_protects_the_others(five):
    five.session("n5").elect("report#2")
    five.session("n3").transfer("report", PAUSED, anew=True)
    five.kill("n5")
    assert "it is paused" in take_over(five, role="report#2")[1]


def test_a_candidate_that_loses_one_abandoned_seat_takes_the_next(five):
    five.session("n5").elect("report#2")
    five.kill("n1", "n5")
    five.before("transfer", lambda: five.session("n3").transfer("report", "n3"))
    session = five.session("n2")
    choice = SeatChoice(session, "report", 2)
    result = choice.elect(ElectionRequest("report"), Deadline(15), TakeOver(session))
    assert result.outcome.verdict is Verdict.WON
    assert choice.name == "report#2"


@pytest.mark.parametrize("size", [1, 2, 3])
def test_the_turns_of_three_nodes_are_no_later_than_those_of_the_agent(size):
    nodes = node_names(size)
    turns_s = sorted(election.turn_s(node, nodes, "report") for node in nodes)
    agents_s = sorted(stagger_s(node, nodes, "report", 0) for node in nodes)
    assert all(map(operator.le, turns_s, agents_s, strict=False))


def test_a_higher_term_in_a_ledger_of_an_earlier_cluster_does_not_end_the_wait(five, monkeypatch):
    monkeypatch.setattr(attempt.own_voter, "confirmed", lambda *_: VACANT._replace(term=100))
    five.kill("n1")
    assert take_over(five) == (Verdict.WON, "")


def test_the_fake_cluster_accepts_the_take_over_argument():
    with FakeCluster() as fake, Polity() as polity:
        fake.connect("n2").run_election("report", take_over=True).result()
        with pytest.raises(LostElection):
            polity.run_election("report", take_over=True).result()
        with pytest.raises(BadInput):
            polity.run_election("report", take_over=True, slot="1")


@pytest.mark.slow
def test_quiet_hides_wins_and_losses_but_not_errors(cluster):
    n1, n2, n3 = cluster(3, voters="agent").nodes

    def elect(node, *options):
        done = node.polity("elect", "report", *options)
        return done.returncode, done.stdout + done.stderr

    assert [elect(node, "--quiet") for node in (n1, n1, n2)] == [(OK, ""), (OK, ""), (NO, "")]
    _, output = elect(n2)
    assert output.startswith("polity: n1 holds report (term 1)\n")
    assert "recall" not in output
    ok(ask(n3, "drain"))
    assert elect(n3, "--quiet") == (NO, "")
    n1.kill()
    n3.kill()
    code, output = elect(n2, "--quiet", "--timeout", "1")
    assert code == NO_QUORUM
    assert "no quorum for report" in output


@pytest.mark.slow
def test_a_holder_that_has_just_lost_serf_stays_until_its_agent_is_gone_too(cluster):
    n1, n2, n3 = cluster(3, voters="agent").nodes
    for role in ("report", "library", "pool"):
        ok(ask(n1, "elect", role))
    ok(ask(n3, "elect", "pool", "--max", "2"))
    with n1.serf() as serf:
        wait_for(lambda: all("polity-direct" in member.tags for member in serf.members()), 30, "the agents")
    os.kill(n1.serf_pid, signal.SIGINT)
    wait_for(lambda: n1.serf_pid is None, 30, "Serf to exit")
    wait_for(lambda: all(node.members()["n1"] in ("left", "failed") for node in (n2, n3)), 30, "n1 to leave")
    assert "add --take-over" in ask(n2, "elect", "report").data["hint"]
    assert "add --take-over" in ask(n2, "elect", "pool", "--max", "2").data["hint"]
    with Polity(rpc_addr=n3.rpc_addr, state_dir=n3.state_dir) as polity:
        by_library = polity.run_election("library", take_over=True, timeout_s=60)
        refused = ask(n2, "elect", "report", "--take-over", "--timeout", "60")
        assert refused.code == NO
        assert "still answers on n1" in refused.data["hint"]
        for hint in (refused.data["hint"], by_library.exception().hint):
            assert "n1, whose Serf has been down for only" in hint

        n1.kill()
        by_library = polity.run_election("library", take_over=True, timeout_s=60)
        won = ok(ask(n2, "elect", "report", "--take-over", "--timeout", "60")).data
        assert (won["outcome"], won["previous_holder"], won["term"]) == ("won", "n1", 3)
        assert by_library.result().holder == "n3"


@pytest.mark.slow
@pytest.mark.alone
def test_most_candidates_send_no_serf_query_to_a_dead_holder(cluster):
    nodes = cluster(3, voters="agent")
    ok(ask(nodes.nodes[0], "elect", "first", "--wait"))
    for _ in range(7):
        nodes.add_node(voters="non-voter")
    *others, holder = nodes.nodes
    for node in nodes.nodes:
        ok(ask(node, "who", "first", "--wait"))
    ok(ask(holder, "elect", "report"))
    holder.kill()
    wait_for(lambda: all(node.members()[holder.name] == "failed" for node in others), 60, "the failure")
    before = serf_queries(others[0])
    exits = cron_run(others, "elect", "report", "--quiet", "--take-over")
    assert sorted(it.code for it in exits) == [OK] + [NO] * 8
    assert 0 < serf_queries(others[0]) - before <= 6


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.timeout(400)
def test_a_holder_without_serf_is_replaced(cluster):
    stopped, frozen, taker, *_ = cluster(5, voters="agent").nodes
    for node in (stopped, frozen):
        ok(ask(node, "elect", node.name, "--wait"))
    wait_for(lambda: "only through Serf" not in taker.polity("doctor").stdout, 60, "direct connections")
    stopped.kill_serf()
    frozen.pause_serf()

    def replace(node):
        return ask(taker, "elect", node.name, "--take-over")

    wait_for(lambda: replace(stopped).code == OK, 120, "the take-over from a stopped Serf")
    wait_for(lambda: replace(frozen).code == OK, 60, "the take-over from a frozen Serf")
