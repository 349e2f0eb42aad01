"""`polity elect --lease`. `tests/proofs/simulation/leased_elections.py` has the races."""

import re
from unittest.mock import Mock

import pytest

from polity_cli import BadInput, LostElection, Polity
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.messages import Renew
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PAUSED, PINNED, VOTER_LIST
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election.attempt import TakeOverAttempt
from polity_cli.core.election.eligibility import NotEligible, check_may_renew
from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.seat_choice import SeatChoice
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.timing import HEAD_START_S
from polity_cli.core.operations import uses
from polity_cli.devcluster import wait_for
from polity_cli.errors import Drained, NoQuorum, NotFit, OutcomeUnknown, RoleTaken
from polity_cli.roles.run.spec import CommandSpec, RunSpec
from polity_cli.roles.run.use import RecordedAsElection, check_no_election
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.testing import FakeCluster
from tests.proofs.simulator.elections import elect_role, lease_role
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.real.cluster.commands import NO, OK, ask, ok

ELECTION = RoleUse(Kind.ELECTION, lease_s=90)


@pytest.fixture
def five(simulated):
    """Five simulated voters and n6. n1 has just won `report` with a lease of 90 seconds."""
    cluster = simulated(5, 6)
    assert elect(cluster, "n1") is Verdict.WON
    return cluster


def elect(cluster, node, lease_s=90, role="report"):
    return lease_role(cluster.session(node), role, lease_s).verdict


def pin(session):
    with session.changing_work_locks():
        session.elect(lock_of("report"), mark=PINNED)


def use_of(cluster, role="report"):
    return uses.read(cluster.session("n3"), role, Deadline(5), trust_ledger=False)


def log_of(cluster):
    return [(entry.term, entry.holder, entry.reason) for entry in cluster.session("n3").tenures("report")]


def test_a_renewal_keeps_the_term_and_adds_nothing_to_the_log(five):
    for _ in range(3):
        five.sleep(60)
        assert [elect(five, "n2"), elect(five, "n1")] == [Verdict.LOST, Verdict.HELD]
    assert (log_of(five), use_of(five)) == ([(1, "n1", "")], ELECTION)


@pytest.mark.parametrize("node", ["n2", "n6"], ids=["a voter", "no voter"])
@pytest.mark.parametrize("status", ["alive", "failed"])
def test_only_the_lease_decides_and_a_loser_does_not_wait(five, node, status):
    five.status["n1"] = status
    five.sleep(88)
    assert elect(five, node) is Verdict.LOST
    assert five.now_s < 89
    five.sleep(4)
    assert elect(five, node) is Verdict.WON
    assert log_of(five)[0] == (3, node, "the lease of n1 was over")


@pytest.mark.parametrize("takes_over", [False, True])
def test_an_election_without_a_lease_renews_nothing(five, takes_over):
    five.sleep(60)
    outcome = elect_role(five.session("n1"), "report", deadline=Deadline(5), takes_over=takes_over)
    five.sleep(35)
    assert (outcome.verdict, elect(five, "n2")) == (Verdict.HELD, Verdict.WON)


@pytest.mark.parametrize("lease_s", [90, 0], ids=["--lease", "--take-over"])
@pytest.mark.parametrize(
    "move",
    [
        lambda session: session.recall("report", released=True),
        lambda session: session.transfer("report", "n2"),
    ],
    ids=["recall", "transfer"],
)
def test_a_new_holder_waits_for_the_previous_lease(five, move, lease_s):
    move(five.session("n3"))
    with pytest.raises(LostElection, match=r"n2 holds report \(term 3\), but the lease of n1 runs") as error:
        elect(five, "n2", lease_s)
    assert (error.value.holder, elect(five, "n1")) == ("n1", Verdict.LOST)
    five.sleep(92)
    assert elect(five, "n2", lease_s) is Verdict.HELD


def test_a_node_does_not_wait_for_its_own_lease(five):
    five.session("n1").recall("report")
    assert elect(five, "n1") is Verdict.WON


def test_a_new_holder_waits_for_the_leases_that_a_rescue_has_merged(five):
    for ledger in five.ledgers():
        ledger.give_lease(Renew(b"", *ledger.me()[1:3], VOTER_LIST, "n1", 0, 200))
    assert elect(five, "n1") is Verdict.HELD
    five.sleep(100)
    assert elect(five, "n2") is Verdict.LOST
    five.session("n3").transfer("report", "n2")
    with pytest.raises(RoleTaken, match="from before the voters changed"):
        elect(five, "n2")


@pytest.mark.parametrize(("status", "waits"), [("alive", True), ("failed", False), ("left", False)])
def test_a_holder_gets_a_head_start_unless_it_is_gone(five, status, waits):
    five.status["n1"] = status
    five.sleep(100)
    started_s = five.now_s
    assert elect(five, "n2") is Verdict.WON
    assert (five.now_s - started_s >= HEAD_START_S) is waits


def test_the_head_start_leaves_time_for_the_transfer(five):
    five.sleep(100)
    session = five.session("n2")
    election = LeasedElection(session, "report", 90)
    assert run_election(session, ElectionRequest("report"), Deadline(5), election).error is None


def test_a_holder_that_renews_just_before_the_transfer_stays(five, monkeypatch):
    shipped = TakeOverAttempt.objection

    def renew_after_objection(attempt):
        found = shipped(attempt)
        assert (found, elect(five, "n1")) == (None, Verdict.HELD)

    monkeypatch.setattr(TakeOverAttempt, "objection", renew_after_objection)
    five.sleep(100)
    assert (elect(five, "n2"), len(log_of(five))) == (Verdict.LOST, 1)


def test_a_failing_only_if_stops_the_renewals_but_not_a_plain_election(five, monkeypatch):
    only_if = SimulatedOnlyIf(monkeypatch, "report")
    only_if.failing = {"n1"}
    five.sleep(60)
    with pytest.raises(NotEligible):
        elect(five, "n1")
    assert (elect(five, "n1", lease_s=0), elect(five, "n2")) == (Verdict.HELD, Verdict.LOST)
    five.sleep(35)
    assert (elect(five, "n2"), only_if.runs) == (Verdict.WON, ["n1", "n2"])


@pytest.mark.parametrize(
    ("limit_s", "timeout_s"), [(0.05, 30), (600, 0.2)], ids=["its own", "the election's"]
)
def test_an_only_if_that_reaches_a_timeout_only_warns(limit_s, timeout_s):
    policy = FailoverPolicy("report", only_if=("sleep", "600"), only_if_timeout=limit_s)
    session = Mock(node="n1", stop=Stop(), failover_of=lambda _: policy)
    assert "only_if timed out" in check_may_renew(session, "report", Deadline(timeout_s))


def test_a_holder_that_is_replaced_during_its_renewal_loses(five):
    five.before("renew", lambda: five.session("n3").transfer("report", "n2"))
    assert elect(five, "n1") is Verdict.LOST


@pytest.mark.parametrize(("role", "error"), [("report", NoQuorum), ("new", OutcomeUnknown)])
def test_a_win_without_a_lease_is_no_success(five, role, error):
    five.before("renew", five.kill, "n3", "n4", "n5")
    with pytest.raises(error):
        elect(five, "n1", role=role)


@pytest.mark.parametrize(
    "protect",
    [
        pin,
        lambda session: session.transfer("report", PAUSED, anew=True),
        lambda session: session.elect(mark_of("n1")),
        lambda session: session.transfer("report", "n1", anew=True, leased=True),
    ],
    ids=["pin", "pause", "drain", "run"],
)
def test_a_protected_holder_stays(five, protect):
    protect(five.session("n1"))
    five.sleep(200)
    assert elect(five, "n2") is Verdict.LOST


def test_a_node_that_is_drained_or_not_eligible_takes_nothing(five, monkeypatch):
    only_if = SimulatedOnlyIf(monkeypatch, "report")
    only_if.failing = {"n3"}
    five.session("n2").elect(mark_of("n2"))
    assert (elect(five, "n3"), only_if.runs) == (Verdict.LOST, [])
    five.sleep(100)
    with pytest.raises(Drained):
        elect(five, "n2")
    with pytest.raises(NotFit):
        elect(five, "n3")
    assert len(log_of(five)) == 1


def test_without_the_record_only_a_holder_that_is_gone_is_replaced(five):
    five.session("n5").elect("plain")
    five.sleep(200)
    assert (elect(five, "n2", role="plain"), use_of(five, "plain")) == (Verdict.LOST, None)
    five.kill("n5")
    assert (elect(five, "n2", role="plain"), use_of(five, "plain")) == (Verdict.WON, ELECTION)


def test_an_election_on_the_holder_of_a_halted_lock_records_nothing(five):
    session = five.session("n1")
    session.elect("upgrade")
    session.leases.renew("upgrade", 1, 10, deadline=Deadline(5))
    assert (elect(five, "n1", role="upgrade"), use_of(five, "upgrade")) == (Verdict.HELD, None)


def test_a_job_keeps_its_record(five):
    session = five.session("n1")
    uses.record(session, "job", RoleUse(Kind.JOB), session.elect("job").tenure, Deadline(5))
    election = LeasedElection(session, "job", 90)
    assert run_election(session, ElectionRequest("job"), Deadline(15), election).error is None
    assert use_of(five, "job") == RoleUse(Kind.JOB)
    assert "polity forget job" in election.note


def test_a_job_that_loses_to_the_holder_leaves_the_record(five):
    session = five.session("n2")
    uses.record(session, "report", RoleUse(Kind.JOB), session.tenure_of("report"), Deadline(5))
    assert use_of(five) == ELECTION


def test_the_record_follows_a_new_lease(five):
    elect(five, "n1", 300)
    assert list(uses.active_records(five.session("n3"), "report", Deadline(5))) == [
        ELECTION._replace(lease_s=300).name("report")
    ]


@pytest.mark.parametrize("node", ["n2", "n6"], ids=["a voter that has missed the record", "no voter"])
def test_a_lock_that_has_won_the_role_still_finds_the_record(five, node):
    with five.without("n2"):
        elect(five, "n1", role="other")
        five.session("n1").recall("other")
    session, spec = five.session(node), RunSpec("other", CommandSpec(("true",)))
    with pytest.raises(RecordedAsElection):
        check_no_election(session, spec, session.elect("other", leased=True).tenure, is_won=True)


def test_each_seat_has_its_own_lease(five):
    def seat_of(node):
        session = five.session(node)
        choice = SeatChoice(session, "pool", 2)
        result = choice.elect(ElectionRequest("pool"), Deadline(30), LeasedElection(session, "pool", 90, 2))
        return None if result.error else choice.name

    assert [seat_of(node) for node in ("n1", "n2", "n3")] == ["pool", "pool#2", None]
    five.sleep(60)
    assert [seat_of(node) for node in ("n1", "n3")] == ["pool", None]
    five.sleep(60)
    assert [seat_of(node) for node in ("n3", "n6", "n1", "n2")] == ["pool#2", None, "pool", None]
    assert use_of(five, "pool") == ELECTION._replace(seats=2)


def test_a_loss_to_a_dead_seat_with_a_lease_advises_no_recall(five):
    def error_of(node):
        session = five.session(node)
        election = LeasedElection(session, "pool", 90, 2)
        return SeatChoice(session, "pool", 2).elect(ElectionRequest("pool"), Deadline(30), election).error

    assert [error_of("n1"), error_of("n2")] == [None, None]
    five.kill("n2")
    assert error_of("n3").hint.startswith("the role moves once its holder has not asked")


def test_the_fake_cluster_has_leases():
    with FakeCluster() as fake, Polity() as polity:
        other = fake.connect("n2")
        other.run_election("report", lease_s=1).result()
        other.run_election("long", lease_s=600).result()
        polity.run_recall_election("long").result()
        with pytest.raises(LostElection, match="the lease of n2"):
            polity.run_election("long", lease_s=600).result()
        wait_for(lambda: not polity.run_election("report", lease_s=1).exception(), 30, "the lease to expire")
        assert set(polity.roles()) == {"report", "long"}
        with pytest.raises(BadInput, match="recorded as an election"), other.hold("report"):
            pass
        other.run_recall_election("report").result()
        other.forget("report").result()
        with other.hold("report") as held:
            assert held.valid


@pytest.mark.parametrize(
    "arguments", [{"lease_s": 0}, {"lease_s": 86_401}, {"lease_s": 1.5}, {"lease_s": 9, "slot": "1"}]
)
def test_the_library_refuses_a_bad_lease(arguments):
    with FakeCluster(), Polity() as polity, pytest.raises(BadInput, match="lease_s"):
        polity.run_election("report", **arguments)


@pytest.mark.slow
def test_the_commands_treat_it_as_an_elected_role(cluster):
    n1, n2, n3 = cluster(3, voters="agent").nodes

    def quietly(node, role, lease):
        done = node.polity("elect", role, "--quiet", "--lease", lease)
        return done.returncode, done.stdout + done.stderr

    def problems():
        return {(it["kind"], it["role"]) for it in ask(n3, "status").data["work"]["problems"]}

    assert [quietly(node, "long", "1h") for node in (n1, n1, n2)] == [(OK, ""), (OK, ""), (NO, "")]
    too_long = n1.polity("elect", "long", "--lease", "2d")
    assert (too_long.returncode, "use a job" in too_long.stderr) == (2, True)
    assert re.search(r"WAITING +LEASE\nlong .* 60 min, \d+ min left", n3.polity("status").stdout)
    refusal = ask(n1, "drain", "--timeout", "10m").data
    assert refusal["error"].startswith("n1 is not drained: its lease on long runs for another")
    assert "polity transfer" in refusal["hint"]
    ok(ask(n1, "drain", "--force"))
    ok(ask(n1, "undrain"))
    assert quietly(n2, "long", "1h") == (NO, "")
    assert "the lease of n1 runs" in ask(n2, "elect", "long", "--lease", "1h").data["error"]
    (advice,) = ok(ask(n3, "pause", "long")).data["warnings"]
    assert advice.endswith("run `polity resume long && polity elect long` on n2")
    ok(ask(n2, "resume", "long"))
    ok(ask(n2, "elect", "long"))

    assert quietly(n1, "short", "1") == (OK, "")
    wait_for(lambda: ("lease_expired", "short") in problems(), 30, "the status to fail")
    won = ok(ask(n2, "elect", "short", "--lease", "1h")).data
    assert (won["previous_holder"], won["term"], problems()) == ("n1", 3, set())


@pytest.mark.slow
def test_a_change_of_voters_without_an_agent_does_not_merge_long_leases(cluster):
    nodes = cluster(3, voters="agent")
    n1, no_agent = nodes["n1"], nodes.add_node(voters="none")

    def lease(*numbers):
        with Polity(rpc_addr=n1.rpc_addr, state_dir=n1.state_dir) as polity:
            for number in numbers:
                polity.run_election(f"report-{number}", lease_s=3600).result()

    lease(0)
    nodes.wait_converged()
    ok(ask(no_agent, "voters", "rule", "--percent", "55"))
    lease(*range(1, 12))
    refused = no_agent.polity("voters", "rule", "--percent", "60")
    assert (refused.returncode, "repeat the command on n1" in refused.stderr) == (8, True), refused.stderr
    ok(ask(no_agent, "voters", "rule", "--percent", "55"))  # this changes nothing
    assert ok(ask(n1, "voters", "rule", "--percent", "60")).data["outcome"] == "changed"
    ok(ask(no_agent, "elect", "poller", "--lease", "5"))


@pytest.mark.slow
def test_every_lock_refuses_the_role_until_it_is_forgotten(cluster):
    n1, n2, _ = cluster(3, voters="agent").nodes

    def lock(node, *options):
        done = node.polity("run", "report", "--conflict-exit-code", "0", *options, "--", "echo", "ran")
        return done.returncode, done.stdout, "recorded as an election" in done.stderr

    refused, ran = (2, "", True), (OK, "ran\n", False)
    ok(ask(n1, "elect", "report", "--lease", "1h"))
    assert [lock(n1), lock(n1, "--keep"), lock(n2), lock(n2, "--wait"), lock(n2, "--max", "2")] == [
        refused
    ] * 5
    with Polity(rpc_addr=n2.rpc_addr, state_dir=n2.state_dir) as polity:
        with pytest.raises(BadInput, match="recorded as an election"), polity.hold("report"):
            pass
        assert polity.run_election("other", lease_s=60).result().holder == "n2"
    assert ok(ask(n1, "elect", "report", "--lease", "1h")).data["term"] == 1
    resigned = n1.polity("resign", "report")
    assert resigned.stderr == "", "cron would mail it"
    assert re.search(
        r"has resigned\n.*fails if no node asks for report.*`polity forget report`", resigned.stdout
    )
    assert lock(n2) == refused
    ok(ask(n2, "forget", "report"))
    assert lock(n2) == ran


@pytest.mark.slow
def test_cron_hears_of_an_only_if_that_fails_or_hangs_on_the_holder(cluster, tmp_path):
    n1 = cluster(3, voters="agent")["n1"]
    settings = tmp_path / "polity.toml"

    def renew(only_if):
        settings.write_text(f'[roles.report]\nonly_if = "{only_if}"\nonly_if_timeout = 2\n')
        done = n1.polity("elect", "report", "--quiet", "--lease", "1h", "--config", str(settings))
        return done.returncode, done.stderr

    assert [renew("true"), renew("true")] == [(OK, "")] * 2
    code, mail = renew("sleep 600")
    assert (code, "only_if timed out" in mail) == (OK, True)
    code, mail = renew("false")
    assert (code, "the lease was not renewed" in mail) == (NO, True)
