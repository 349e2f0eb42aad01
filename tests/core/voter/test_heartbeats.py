"""An agent keeps heartbeats in memory, and its ledger stores an upper bound for other processes."""

from contextlib import ExitStack, closing

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.messages import NO_POLITY, RunningLease
from polity_cli.core.consensus.places import key_of
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.voter.heartbeats import STALL_S, HeartbeatVoter
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from polity_cli.errors import LedgerError
from polity_cli.system.clock import boottime_s
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
from tests.core.voter.voters import ATTEMPT, POLITY, accept, ask, bootstrap_cluster, renew, serial_entries
from tests.proofs.simulator.source import replace_source
from tests.support.heartbeats import Agent, Machine, verdicts
from tests.support.ledgers import NODE, ballot, footprint, open_ledger

JOB = RunningLease("job", "n1", 3, 10_000)
OTHER = RunningLease("other", "n 2", 1, 4_000)
BOUND_S = 70
"""JOB's lease and a minute."""


@pytest.fixture
def machine(monkeypatch):
    return Machine(monkeypatch)


@pytest.fixture
def hook(path):
    """A process of this version that lacks the agent's memory."""
    with closing(open_ledger(path)) as ledger:
        bootstrap_cluster(ledger)
        yield ledger


@pytest.fixture
def start_agent(path, hook):
    with ExitStack() as opened:
        yield lambda: Agent(path, opened)


@pytest.fixture
def agent(machine, start_agent):
    return start_agent()


def bound_s(ledger):
    """How long any command may still run, including the bound."""
    return ledger.in_memory_leases()[1] / 1000


def enter(ledger, epoch):
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.enter(transaction.me._replace(epoch=epoch))


def hand_on(ledger, lasts_s, epoch=2):
    ask(ledger, m.Renew(ATTEMPT, POLITY, epoch, VOTER_LIST, "n9", 0, lasts_s))


# What is kept


def test_a_heartbeat_is_accepted_only_once_its_lease_is_registered_in_the_ledger(agent, hook):
    assert agent.heartbeat(JOB, OTHER) == [False, False]
    agent.save_due()
    assert agent.heartbeat(JOB, JOB._replace(role="new"), OTHER) == [True, False, True]
    assert (set(hook.in_memory_leases()[0]), bound_s(hook)) == ({JOB, OTHER}, BOUND_S)
    assert (hook.has_heartbeats("job"), hook.has_heartbeats("new")) == (True, False)


def test_heartbeats_write_to_the_ledger_only_to_raise_the_expiry_bound(agent, machine, path):
    agent.keep(JOB)
    writes = 0
    for _ in range(40):
        before = footprint(path)
        machine.now_s += 2.5
        assert agent.heartbeat(JOB) == [True]
        agent.save_due()
        writes += footprint(path) != before
    assert writes == 3


def test_heartbeats_continue_on_a_hung_disk_until_the_expiry_bound_expires(agent, machine):
    agent.keep(JOB)
    kept_s = 0
    while agent.heartbeat(JOB) == [True] and kept_s < 100:
        machine.now_s += 1
        kept_s += 1
    assert STALL_S < kept_s - 1 == BOUND_S - 10


@pytest.mark.parametrize(
    ("tenure", "is_kept"),
    [
        (Tenure(1, "n7", b"claim--1"), True),
        (Tenure(3, "n1", b"claim--1"), True),
        (Tenure(3, "n2", b"claim--1"), False),
        (Tenure(4, None, b"claim--1"), False),
        (Tenure(5, "n1", b"claim--1"), False),
    ],
)
@pytest.mark.parametrize("field", ["tenure", "confirmed"])
def test_a_heartbeat_sees_a_later_tenure_that_another_process_has_saved(agent, hook, field, tenure, is_kept):
    agent.keep(JOB)
    with hook.transaction("job") as transaction:
        transaction.save(m.Register(ballot(1), ballot(1))._replace(**{field: tenure}))
    assert agent.heartbeat(JOB) == [is_kept]


@pytest.mark.parametrize(
    "lease",
    [
        JOB._replace(left_ms=60_001),
        JOB._replace(left_ms=0),
        JOB._replace(role=VOTER_LIST),
        JOB._replace(role=key_of("job")),
        JOB._replace(role="\x02job"),
    ],
)
def test_an_unusual_lease_is_never_kept_in_memory(agent, hook, lease):
    agent.heartbeat(lease)
    agent.save_due()
    assert (agent.heartbeat(lease), hook.in_memory_leases()) == ([False], ([], 0))


def test_no_heartbeat_is_accepted_in_another_epoch_or_a_joint_one(agent, hook):
    agent.keep(JOB)
    assert agent.heartbeat(JOB, epoch=3) == [False]
    enter(hook, 2)
    assert agent.heartbeat(JOB, epoch=1) + agent.heartbeat(JOB, epoch=2) == [False, False]
    enter(hook, 3)
    assert agent.heartbeat(JOB, epoch=3) == [True]


def test_a_heartbeat_lease_requested_before_a_voter_change_is_not_registered_during_it(agent, hook):
    agent.heartbeat(JOB)
    enter(hook, 2)
    agent.save_due()
    assert hook.in_memory_leases() == ([], 0)


def test_a_rolled_back_ledger_accepts_no_heartbeat(agent, hook):
    agent.keep(JOB)
    heartbeat = m.Beat(ATTEMPT, POLITY, 1, (JOB,))
    for entries in [serial_entries(hook, hook.me().serial + 1)], []:
        assert (
            codec.decode_reply(agent.voter.answer(codec.encode(heartbeat, entries))).reason == m.ROLLED_BACK
        )


def test_a_message_that_is_not_a_heartbeat_gets_no_answer(agent):
    assert agent.voter.answer(b"nonsense") == agent.voter.answer(codec.encode(renew("n1", 3, 10))) == b""


# What each process shows


def test_the_agent_counts_a_lease_from_the_last_heartbeat_and_a_hook_from_now(agent, hook, machine):
    agent.keep(JOB)
    machine.now_s += 8
    agent.heartbeat(JOB)
    machine.now_s += 4
    for ledger, left_s in (agent.ledger, 6), (hook, 10):
        assert ledger.lease("job") == ("n1", 3, left_s, 0)
        assert (ledger.queue("job").lease_ms, ledger.leased_s()) == (1000 * left_s, left_s)
        assert ledger.running_leases() == [JOB._replace(left_ms=1000 * left_s)]
        assert ledger.lease("other") == (None, 0, 0, 0)


def test_without_the_agent_a_lease_ends_with_the_expiry_bound(agent, hook, machine):
    agent.keep(JOB)
    machine.now_s += BOUND_S - 3
    assert hook.lease("job").left_s == 3
    machine.now_s += 3
    assert (hook.lease("job"), hook.running_leases()) == (("n1", 3, 0, 0), [])


def test_a_registered_heartbeat_lease_does_not_hide_a_renewal(agent, hook, machine):
    agent.keep(JOB)
    machine.now_s += 8
    ask(hook, renew("n1", 3, 10))
    assert agent.ledger.lease("job") == ("n1", 3, 10, 0)
    ask(hook, renew("n2", 5, 1))
    assert agent.ledger.lease("job") == hook.lease("job") == ("n2", 5, 1, 0)


# How a lease ends


def test_an_expired_lease_is_stored_as_a_row_and_the_last_one_removes_the_expiry_bound(agent, hook, machine):
    agent.keep(JOB, OTHER)
    machine.now_s += 3.5
    assert (agent.save_due(), agent.ended) == (0.5, [])
    machine.now_s += 0.5
    agent.save_due()
    assert (hook.lease("other"), agent.ended) == (("n 2", 1, 0, 0), [key_of("other")])
    assert bound_s(hook) == BOUND_S - 4
    machine.now_s += 6
    assert agent.save_due() == float("inf")
    assert (hook.lease("job"), hook.in_memory_leases()) == (("n1", 3, 0, 0), ([], 0))


def test_the_heartbeat_lease_of_a_released_role_is_unregistered(agent, hook):
    agent.keep(JOB)
    with hook.transaction("job") as transaction:
        vacancy = Tenure(4, None, b"claim--1", released=True)
        transaction.save(m.Register(ballot(1), ballot(1), vacancy, ballot(1), vacancy))
    assert hook.running_leases() == agent.ledger.running_leases() == []
    agent.save_due()
    assert hook.in_memory_leases() == ([], 0)


def test_a_recalled_role_keeps_its_lease(agent, hook):
    agent.keep(JOB)
    accept(hook, 1, Tenure(4, None, b"claim--1"), role="job")
    agent.save_due()
    assert agent.ledger.running_leases() == [JOB]


def test_a_late_heartbeat_of_an_earlier_holder_hides_no_lease(agent, hook):
    agent.keep(JOB)
    agent.keep(JOB._replace(node="n0", term=1, left_ms=1000))
    assert agent.ledger.lease("job") == hook.lease("job") == ("n1", 3, 10, 0)


def test_a_stopping_agent_stores_its_leases_as_ordinary_rows(agent, hook, machine):
    agent.keep(JOB)
    machine.now_s += 4
    agent.save_due(is_last=True)
    assert (hook.lease("job"), hook.in_memory_leases()) == (("n1", 3, 6, 0), ([], 0))
    assert agent.heartbeat(JOB) == [False]


def test_no_heartbeat_is_accepted_while_its_lease_is_being_unregistered(agent, machine, monkeypatch):
    agent.keep(JOB)
    machine.now_s += 10
    change_notes, during = agent.writer.change_notes, []
    monkeypatch.setattr(
        agent.writer, "change_notes", lambda it: during.extend(agent.heartbeat(JOB)) or change_notes(it)
    )
    agent.save_due()
    assert during == [False]


def test_a_heartbeat_during_a_slow_commit_counts_from_its_own_time(agent, machine, monkeypatch):
    agent.keep(JOB)
    change_notes = agent.writer.change_notes

    def slowly(change):
        machine.now_s += 8
        assert agent.heartbeat(JOB) == [True]
        machine.now_s += 3
        return change_notes(change)

    monkeypatch.setattr(agent.writer, "change_notes", slowly)
    machine.now_s += 30  # the bound is due
    agent.heartbeat(JOB)
    agent.save_due()
    assert agent.ledger.lease("job").left_s == 7


def test_a_failed_commit_is_retried(agent, hook, machine, monkeypatch):
    agent.keep(JOB)
    machine.now_s += 10
    with monkeypatch.context() as patch:
        patch.setattr(agent.writer, "change_notes", fail)
        with pytest.raises(LedgerError):
            agent.save_due()
    agent.save_due()
    assert (hook.in_memory_leases(), agent.ended) == (([], 0), [key_of("job")])


def fail(*_):
    raise LedgerError("the disk is full")


# Crashes and reboots


@pytest.mark.parametrize(("down_s", "left_s"), [(1, 10), (BOUND_S - 3, 3), (BOUND_S, 0)])
def test_after_a_crash_a_lease_counts_as_just_renewed_within_the_expiry_bound(
    agent, start_agent, machine, down_s, left_s
):
    agent.keep(JOB)
    machine.now_s += down_s
    again = start_agent()
    assert again.ledger.lease("job") == ("n1", 3, left_s, 0)
    machine.now_s += left_s
    again.save_due()
    assert again.ledger.in_memory_leases() == ([], 0)


def test_after_a_reboot_a_lease_counts_as_just_renewed(agent, start_agent, hook, machine):
    agent.keep(JOB)
    machine.now_s, machine.boot = 5.0, "second"
    again = start_agent()
    machine.now_s += 1
    assert (again.ledger.lease("job"), hook.lease("job")) == (("n1", 3, 9, 0), ("n1", 3, 10, 0))
    again.keep(JOB)
    assert again.heartbeat(JOB) == [True]


def test_repeated_agent_crashes_extend_an_unresponsive_holders_lease_only_once(agent, start_agent, machine):
    agent.keep(JOB)
    left_s = []
    for _ in range(4):
        machine.now_s += 4
        (again := start_agent()).save_due()
        left_s.append(again.ledger.lease("job").left_s)
    assert left_s == [10, 6, 2, 0]


def test_aging_keeps_both_the_heartbeat_lease_and_the_carried_over_lease(agent, hook, machine):
    hand_on(hook, 64, epoch=1)
    agent.keep(JOB._replace(left_ms=60_000))
    machine.now_s += 61
    hook.age_leases()
    machine.now_s, machine.boot = 5.0, "second"
    assert (hook.lease("job"), bound_s(hook)) == (("n1", 3, 59, 3), 59)


# Changes of the voters


def test_a_lease_carried_over_by_a_voter_change_replaces_the_expiry_bound(agent, hook):
    agent.keep(JOB)
    enter(hook, 2)
    hand_on(hook, 12)
    assert (agent.ledger.lease("other").older_s, bound_s(hook)) == (12, 12)


def test_a_lease_carried_over_by_a_voter_change_survives_a_temporary_expiry_bound(agent, hook, machine):
    enter(hook, 2)
    hand_on(hook, 30)
    enter(hook, 3)
    agent.keep(JOB, epoch=3)
    machine.now_s += 10
    assert (hook.lease("other").older_s, bound_s(hook)) == (20, BOUND_S - 10)
    assert [(it.role, it.term, it.left_ms) for it in agent.ledger.running_leases()] == [
        (VOTER_LIST, 0, 20_000)
    ]
    agent.save_due()
    assert (hook.lease("other").older_s, bound_s(hook)) == (20, 20)


def test_a_new_voter_waits_for_the_expiry_bound_and_inherits_no_term(agent, hook, machine):
    agent.keep(JOB)
    with hook.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(VoterIdentity(b"voter--2", NO_POLITY, 0, b""), b"", {})
    assert agent.heartbeat(JOB) == [False]
    machine.now_s += 10
    agent.save_due()
    assert agent.ledger.lease("job") == (None, 0, 0, BOUND_S - 10)


def test_a_heartbeat_lease_that_another_process_has_unregistered_is_not_kept(agent, hook):
    agent.keep(JOB)
    with hook.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(transaction.me._replace(voter=b"voter--2"), b"", {})
    assert agent.heartbeat(JOB) == [False]


# The thread


@pytest.fixture
def run_agent(path, hook):
    started = []

    def run():
        voter, stop = HeartbeatVoter(lambda key: None), Stop()
        started.append((stop, start_thread("beats", voter.run, path, NODE, stop)))
        return voter, *started[-1]

    yield run
    for stop, thread in started:
        stop.set()
        thread.join()


def await_kept(voter):
    wait_for(lambda: verdicts(voter, JOB) == [True], 30, "a beat to be kept")


def test_a_second_agent_accepts_heartbeats_only_after_the_first_has_stopped(run_agent):
    first, stop, thread = run_agent()
    await_kept(first)
    second, _, _ = run_agent()
    assert verdicts(second, JOB) == []
    stop.set()
    thread.join()
    await_kept(second)
    assert not any(verdicts(first, JOB))


def test_an_agent_that_could_not_unregister_its_leases_no_longer_trusts_its_memory(
    run_agent, hook, monkeypatch
):
    voter, stop, thread = run_agent()
    await_kept(voter)
    monkeypatch.setattr(Ledger, "change_notes", fail)
    stop.set()
    thread.join()
    hook.memory = voter.memory
    later_s = boottime_s() + 20  # the next agent may have kept beats until then
    replace_source(monkeypatch, boottime_s=lambda: later_s)
    assert hook.lease("job").left_s == 10
