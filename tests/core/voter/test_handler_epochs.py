"""The handler applies the membership register and the epoch to every kind of request."""

import pytest

from polity_cli.core.consensus import active_roles
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import MAX_TERM, VACANT, VOTER_LIST
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.core.voter.voters import (
    ATTEMPT,
    POLITY,
    accept,
    ask,
    bootstrap_cluster,
    history_of,
    offer_all,
    offers,
    record,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.support.ledgers import ballot

HELD = VACANT.filled_by("n1", b"claim--1")
FIRST = ATTEMPT, POLITY, 1
THIRD = ATTEMPT, POLITY, 3
LIST_ACTIVE = m.ListRegisters(*FIRST, active_roles.ListKind.WITH_LEASED)


def kind(value):
    return value if isinstance(value, str) else type(value).__name__


def enter_third_epoch(ledger):
    offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))


@pytest.mark.parametrize(
    "message",
    [
        m.Accept(*THIRD, "job", ballot(5), HELD),
        m.AcceptMany(*THIRD, ballot(5), (("job", HELD),)),
        m.Stand(*THIRD, "job", ZERO, VACANT, HELD, ballot(5)),
        m.Announce(POLITY, 3, "job", ballot(5), HELD),
    ],
    ids=kind,
)
def test_an_unused_role_accepts_nothing_below_the_membership_promise(ledger, message):
    enter_third_epoch(ledger)
    ask(ledger, m.Prepare(*THIRD, VOTER_LIST, ballot(9)))
    handler.handle(ledger, message)
    assert ledger.register("job")[:3] == (ballot(9), ZERO, VACANT)


@pytest.mark.parametrize(
    ("message", "step"),
    [
        (m.ListRegisters(*FIRST, ""), "registers"),
        (m.ListBallots(*FIRST, ""), "ballots"),
        (LIST_ACTIVE, "busy_roles"),
        (m.PrepareMany(*FIRST, ballot(5), ("job",)), "change_registers"),
        (m.Renew(*FIRST, "job", "n1", 1, 30), "give_lease"),
    ],
    ids=kind,
)
def test_a_request_is_refused_if_another_process_enters_a_new_epoch_meanwhile(
    ledger, monkeypatch, message, step
):
    def after_entering(*arguments):
        monkeypatch.undo()
        enter_third_epoch(ledger)
        return getattr(type(ledger), step)(*arguments)

    bootstrap_cluster(ledger)
    monkeypatch.setattr(type(ledger), step, after_entering)
    assert ask(ledger, message).reason == m.OLD_EPOCH


@pytest.mark.parametrize(
    "message",
    [
        m.AskEnd(ATTEMPT, "node-1", "job"),
        m.AskLease(*FIRST, "job"),
        m.AskQueue(ATTEMPT, POLITY, "job"),
        m.ListBallots(*FIRST, ""),
        m.ListLeases(*FIRST),
        m.ListRegisters(*FIRST, ""),
        LIST_ACTIVE,
        m.ListRoles(*FIRST, ""),
        m.ListTenures(*FIRST, "job", MAX_TERM),
        m.PrepareMany(*FIRST, ballot(5), ("job",)),
        m.Read(*FIRST, "job"),
        m.Read(*THIRD, "job"),
    ],
    ids=kind,
)
def test_every_reply_has_the_serial_number_by_which_a_restored_backup_is_detected(ledger, message):
    bootstrap_cluster(ledger)
    assert ask(ledger, message).serial == ledger.me().serial > 0


def test_the_lists_for_a_membership_change_show_the_leases_and_the_membership_promise(ledger):
    bootstrap_cluster(ledger)
    ask(ledger, m.Renew(*FIRST, "job", "n1", 1, 3600))
    ask(ledger, m.Prepare(*FIRST, VOTER_LIST, ballot(9)))
    ballots = ask(ledger, m.ListBallots(*FIRST, ""))
    assert (ballots.promised, ballots.leased_s > 0) == (ballot(9), True)
    assert ask(ledger, m.ListRoles(*FIRST, "")).leased_s > 0


def test_a_list_of_active_roles_is_complete_or_says_that_it_is_not(ledger):
    bootstrap_cluster(ledger)
    for count in range(1, 25):
        accept(ledger, 1, HELD, role=f"job {count}")
        reply = ask(ledger, LIST_ACTIVE)
        assert reply.more == (len(reply.registers) < count)
        assert count > 3 or not reply.more


def test_an_active_role_is_listed_after_a_thousand_idle_ones():
    ledger = MemoryLedger(b"voter--1")
    bootstrap_cluster(ledger)
    for number in range(1000):
        handler.handle(
            ledger,
            m.Announce(POLITY, 1, f"idle {number}", ballot(1), HELD.emptied(b"claim--2", released=True)),
        )
    accept(ledger, 1, HELD, role="job")
    assert dict(ask(ledger, LIST_ACTIVE).registers).keys() == {"job"}


@pytest.mark.parametrize("query", [m.ListBallots, m.ListRegisters])
def test_a_list_that_lacks_roles_says_that_there_are_more(query):
    ledger = MemoryLedger(b"voter--1")
    bootstrap_cluster(ledger)
    handler.handle(ledger, m.PrepareMany(*FIRST, ballot(1), tuple(map(str, range(1001)))))
    reply = codec.decode_reply(handler.respond(ledger, query(*FIRST, ""), b"", 200_000), 200_000)
    assert reply.more or len(reply.roles if query is m.ListBallots else reply.registers) == 1001


def test_all_leases_are_listed_over_a_direct_connection(ledger):
    bootstrap_cluster(ledger)
    leases = tuple(m.RunningLease(f"job {number}", "n1", 1, 3_600_000) for number in range(100))
    handler.handle(ledger, m.RenewMany(*FIRST, leases))
    reply = codec.decode_reply(handler.respond(ledger, m.ListLeases(*FIRST), b"", 60_000), 60_000)
    assert len(reply.leases) == len(leases)


def test_a_voter_without_an_agent_does_not_confirm_a_heartbeat(ledger):
    bootstrap_cluster(ledger)
    assert handler.handle(ledger, m.Beat(*FIRST, (m.RunningLease("job", "n1", 1, 5000),))) is None


def test_a_log_of_short_entries_is_listed_to_its_beginning(ledger):
    bootstrap_cluster(ledger)
    terms = range(2, 80, 2)
    for term in terms:
        accept(ledger, term, VACANT._replace(term=term, claim=b"claim--1"))
    assert sum(map(len, history_of(ledger))) == len(terms)
