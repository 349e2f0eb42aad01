"""Vacant roles do not slow `polity leave` or `protect`, and only one node copies them in a voter swap."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.membership.reconcile import reconcile
from polity_cli.core.operations import leave_tags
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.services.maintenance.leave import NodeRetirement
from polity_cli.services.maintenance.retry_loop import Obstacle, RetryLoop
from polity_cli.setup import token_restart
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.core.consensus.changes import die_after
from tests.proofs.simulator.calls import Died, alter
from tests.proofs.simulator.cluster import bootstrapped, voter_set
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, enter, voter_id

HELD = VACANT.filled_by("n1", b"claim--1")
RECALLED = HELD.emptied(b"claim--2")
SERVICE_RECORD = RoleUse(Kind.SERVICE, 2).name("web")
IN_FORCE = VACANT._replace(slot="1")
BALLOT = Ballot(1, b"attempt1")


def decide(cluster, role, tenure, nodes=("n1", "n2", "n3")):
    for node in nodes:
        handler.handle(cluster.ledger(node), m.Announce(POLITY, 1, role, BALLOT, tenure))


def propose(ledger, role, tenure):
    ballot = BALLOT._replace(round=tenure.term)
    handler.handle(ledger, m.Accept(b"attempt1", POLITY, 1, role, ballot, tenure))


def read(cluster):
    return read_active(cluster.session("n1"), Deadline(15))


@pytest.fixture
def aged(simulated):
    cluster = simulated(3, 5)
    cluster.message_bytes = REPLY_BYTES
    for number in range(200):
        decide(cluster, f"invoice#{number}", RECALLED)
    return cluster


@pytest.fixture(params=["sqlite", "memory"])
def ledger(request, tmp_path):
    is_real = request.param == "sqlite"
    ledger = Ledger.open(str(tmp_path / "ledger"), "n1") if is_real else MemoryLedger(voter_id(1))
    enter(ledger, bootstrapped(3)[1])
    yield ledger
    ledger.close()


@pytest.mark.parametrize("drain", [False, True])
def test_a_leave_receives_no_old_lock(aged, monkeypatch, drain):
    members = [node._replace(auto="0123abcd") for node in aged.members()]
    monkeypatch.setattr(Session, "members", lambda _: members)
    for name in ("announce", "keep_announced", "retire"):
        monkeypatch.setattr(leave_tags, name, lambda _: None)
    aged.session("n4").elect("report")
    replies = []
    aged.tamper = lambda node, data: replies.append(data) or [(node, data)]

    leave = NodeRetirement(aged.settings("n4"), Deadline(7), drain=drain)
    leave.run(RetryLoop(aged.client("n4").session, Deadline(7), Stop(), print))
    assert leave.released == ["report"]
    assert not any(b"invoice" in reply for reply in replies)


def test_the_drain_for_a_new_token_receives_no_old_lock(aged, monkeypatch):
    monkeypatch.setattr(token_restart, "open_session", lambda _: aged.client("n4").session())
    replies = []
    aged.tamper = lambda node, data: replies.append(data) or [(node, data)]

    drain = token_restart.TemporaryDrain(Stop(), print)
    drain.begin(aged.settings("n4"), Deadline(7))
    drain.end(aged.settings("n4"), Deadline(7))
    assert drain.was_undrained
    assert not any(b"invoice" in reply for reply in replies)


def test_vacant_roles_stay_listed_if_work_may_depend_on_them(aged):
    roles = dict.fromkeys(["web", "web#2", lock_of("web#2"), "db", lock_of("db"), "stopping"], RECALLED)
    roles |= {SERVICE_RECORD: IN_FORCE, "report": HELD}
    for role, tenure in roles.items():
        decide(aged, role, tenure)
    for ledger in aged.ledgers():
        for name in ("stopping", lock_of("db")):
            handler.handle(ledger, m.Renew(b"attempt1", POLITY, 1, name, "n1", 1, 60))
    assert read(aged) == roles


def test_a_voter_that_omits_a_role_does_not_confirm_an_outdated_holder(aged):
    handler.handle(aged.ledger("n1"), m.Announce(POLITY, 1, "report", ZERO.fast, HELD))
    decide(aged, "report", RECALLED, ["n2", "n3"])
    assert read(aged) == {"report": RECALLED}


def test_an_unfinished_recall_does_not_hide_a_role(aged):
    decide(aged, "report", HELD, ["n1", "n3"])
    propose(aged.ledger("n1"), "report", RECALLED)
    with aged.without("n3"):
        listed = read(aged)
    with aged.without("n1"):
        assert listed == aged.session("n2").holders(["report"])


@pytest.mark.parametrize(("name", "tenure"), [(lock_of("web"), HELD), (SERVICE_RECORD, IN_FORCE)])
def test_a_service_is_found_if_no_voter_knows_all_of_its_registers(aged, name, tenure):
    decide(aged, name, tenure, ["n1", "n3"])
    decide(aged, "web", RECALLED, ["n2", "n3"])
    aged.kill("n3")
    assert read(aged)["web"] == RECALLED


@pytest.mark.parametrize("message_bytes", [5000, REPLY_BYTES])
def test_older_voters_send_the_full_list(aged, monkeypatch, message_bytes):
    monkeypatch.setattr(handler, "_requested_registers", lambda ledger, *page: ledger.registers(*page))
    aged.message_bytes = message_bytes
    decide(aged, "report", HELD)
    assert read(aged) == aged.session("n1").holders()


def test_a_role_is_idle_unless_the_voter_has_seen_a_holder_that_may_remain(ledger):
    for role in ("held", "proposed", "confirmed", "logged"):
        propose(ledger, role, HELD)
    for role in ("proposed", "confirmed", "logged", "carried"):
        propose(ledger, role, RECALLED)
    handler.handle(ledger, m.Announce(POLITY, 1, "confirmed", BALLOT._replace(round=2), RECALLED))
    ledger.add_history(POLITY, {"logged": [entry_of(RECALLED, 0, is_chosen=True)]})
    assert ledger.busy_roles() == {"held", "proposed"}


def test_a_batch_shares_one_classic_ballot(ledger):
    for role, ballot in zip("abcd", [BALLOT, BALLOT, BALLOT.fast, Ballot(1, b"attempt2")], strict=True):
        handler.handle(ledger, m.Announce(POLITY, 1, role, ballot, HELD))
    assert ledger.has_batch(range(1, 2), 2)
    assert not ledger.has_batch(range(1, 2), 3)
    assert not ledger.has_batch(range(2, 9), 2)


@pytest.fixture
def takes_turn(aged, monkeypatch):
    """Returns whether n2 changes the voters when its turn comes, by a clock that is `ahead_s` fast."""
    aged.rng.time = lambda: 1000 + aged.now_s

    def take(ahead_s=0):
        replace_source(monkeypatch, time=lambda: aged.rng.time() + ahead_s)
        return reconcile(aged.session("n2"), ReconcileSettings(), state_dir=aged.folder, wait=lambda _: False)

    return take


def interrupt_a_copy(cluster):
    die_after(cluster, 10)
    with pytest.raises(Died):
        alter(cluster, cluster.record, voter_set(2, 4, 5, rule=MAJORITY))
    assert any(isinstance(message, m.AcceptMany) for message in cluster.sent)


def test_a_node_skips_its_turn_only_while_another_one_copies_roles(aged, takes_turn):
    interrupt_a_copy(aged)
    assert not takes_turn()
    aged.sleep(4)
    assert takes_turn()


@pytest.mark.parametrize("sees_copy", [False, True], ids=["never-skips", "always-skips"])
def test_an_injected_bug_in_the_turns_is_found(aged, takes_turn, monkeypatch, sees_copy):
    monkeypatch.setattr("polity_cli.core.membership.reconcile._are_roles_being_copied", lambda _: sees_copy)
    with pytest.raises(AssertionError):
        test_a_node_skips_its_turn_only_while_another_one_copies_roles(aged, takes_turn)


@pytest.mark.parametrize("ahead_s", [-600, 600])
def test_a_wrong_clock_does_not_block_a_change(aged, takes_turn, ahead_s):
    interrupt_a_copy(aged)
    assert takes_turn(ahead_s)


def test_a_completed_copy_does_not_delay_the_next_change(aged, takes_turn):
    assert alter(aged, aged.record, voter_set(2, 4, 5, rule=MAJORITY)).carried
    assert takes_turn()


def test_a_long_attempt_is_not_followed_by_an_equally_long_sleep(simulated):
    cluster = simulated(3)

    def step(session):
        if cluster.now_s >= 30:
            return None
        cluster.sleep(30)
        return Obstacle("another node has changed the voters first")

    RetryLoop(lambda: nullcontext(SimpleNamespace(has_agent=True)), Deadline(600), Stop(), print).until(step)
    assert cluster.now_s < 35
