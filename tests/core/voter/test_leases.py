"""The leases in a ledger: they count down, and outlast a reboot and a new voter."""

import sqlite3
import threading
from contextlib import closing

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.places import Place, key_of
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from polity_cli.system import clock
from tests.core.voter.voters import (
    ATTEMPT,
    POLITY,
    ask,
    bootstrap_cluster,
    renew,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source
from tests.support.ledgers import open_ledger


@pytest.fixture
def uptime(ledger, monkeypatch):
    """The seconds since the boot of the machine, which tests can change."""
    uptime_s = [1000.0]
    replace_source(monkeypatch, boottime_s=lambda: uptime_s[0])
    if isinstance(ledger, MemoryLedger):
        ledger._clock = lambda: uptime_s[0]
    return uptime_s


def lease_of(ledger, message):
    """Send a query about a lease, and return node, term, remaining seconds, and those of earlier epochs."""
    answer = ask(ledger, message)
    assert isinstance(answer, m.Lease)
    return answer.node, answer.term, answer.left_s, answer.older_s


def test_the_lease_of_the_highest_term_counts_down(ledger, uptime):
    bootstrap_cluster(ledger)
    asked = m.AskLease(ATTEMPT, POLITY, 1, "job")
    assert lease_of(ledger, asked) == (None, 0, 0, 0)
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n1", 3, 41, 0)
    uptime[0] += 10.5
    assert lease_of(ledger, asked) == ("n1", 3, 31, 0)
    assert lease_of(ledger, renew("n1", 3, 20)) == ("n1", 3, 31, 0), "the query may be older than the lease"
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n1", 3, 41, 0)
    assert lease_of(ledger, renew("n2", 5, 9)) == ("n2", 5, 9, 0)
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n2", 5, 9, 0), "a late query changes nothing"
    uptime[0] += 60.0
    assert lease_of(ledger, asked) == ("n2", 5, 0, 0)
    assert lease_of(ledger, m.AskLease(ATTEMPT, POLITY, 1, "another")) == (None, 0, 0, 0)


def test_a_role_list_has_the_time_until_all_leases_expire(ledger, uptime):
    bootstrap_cluster(ledger)
    listing = m.ListRoles(ATTEMPT, POLITY, 1, "")
    for message, leased_s in ((None, 0), (renew("n1", 3, 41), 41), (renew("n2", 1, 20, "another"), 41)):
        if message is not None:
            ask(ledger, message)
        answer = ask(ledger, listing)
        assert isinstance(answer, m.RoleList)
        assert answer.leased_s == leased_s
    assert lease_of(ledger, renew("n5", 0, 50, VOTER_LIST))[3] == 50
    assert lease_of(ledger, m.AskLease(ATTEMPT, POLITY, 1, "job")) == ("n1", 3, 41, 50)
    uptime[0] += 45.0
    assert ledger.leased_s() == 5


def test_the_lease_of_a_released_role_does_not_count(ledger, uptime):
    """Otherwise a long lease would delay all roles after a reconfiguration, long after its command."""
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 1, 3600))
    first = VACANT.filled_by("n1", b"claim--1")
    for released, leased_s in ((False, 3600), (True, 0)):
        vacant = first.emptied(b"claim--2", released=released)
        news = m.Announce(POLITY, 1, "job", Ballot(9 + released, b"attempt9"), vacant)
        assert handler.answer(ledger, codec.encode(news)) is None
        assert ledger.register("job").confirmed == vacant
        assert ledger.leased_s() == leased_s
    ask(ledger, renew("n2", 3, 50))
    assert ledger.leased_s() == 50, "a later run has a lease again"


def test_leases_are_listed_and_carried_over_to_the_millisecond(ledger, uptime):
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 3, 9))
    ask(ledger, renew("n1", 1, 1, "over"))
    handed = m.RunningLease("job", "n2", 1, 50_000), m.RunningLease("web", "n2", 1, 3250)
    ask(ledger, m.RenewMany(ATTEMPT, POLITY, 1, handed))
    ask(ledger, m.RenewMany(ATTEMPT, POLITY, 1, (m.RunningLease("job", "n1", 3, 8999),)))  # shortens nothing
    uptime[0] += 1.5
    listed = ask(ledger, m.ListLeases(ATTEMPT, POLITY, 1)).leases
    assert listed == (("job", "n1", 3, 7500), ("web", "n2", 1, 1750))


@pytest.mark.parametrize("epoch", [0, 2])
def test_leases_are_neither_listed_nor_carried_over_in_another_epoch(ledger, epoch):
    bootstrap_cluster(ledger)
    handed = (m.RunningLease("job", "n2", 1, 3000),)
    for query in (m.ListLeases(ATTEMPT, POLITY, epoch), m.RenewMany(ATTEMPT, POLITY, epoch, handed)):
        assert isinstance(ask(ledger, query), m.Refusal)
    assert ledger.leased_s() == 0


def test_a_late_lease_from_another_cluster_is_ignored(ledger):
    bootstrap_cluster(ledger)
    ledger.give_lease(renew("n1", 99, 41)._replace(polity=b"polity-2"))
    assert ledger.lease("job") == m.Leased()


def test_a_replaced_voter_knows_how_long_commands_may_still_run(tmp_path, monkeypatch):
    replace_source(monkeypatch, boottime_s=lambda: 1000.0)
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 3, 41))
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", {})
    assert ledger.lease("job") == m.Leased(None, 0, 0, 41)
    ledger.close()


def test_a_replaced_voter_ignores_leases_of_released_roles(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 1, 3600))
    vacant = VACANT.filled_by("n1", b"claim--1").emptied(b"claim--2", released=True)
    handler.answer(ledger, codec.encode(m.Announce(POLITY, 1, "job", Ballot(9, b"attempt9"), vacant)))
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", {})
    assert ledger.leased_s() == 0
    ledger.close()


@pytest.mark.parametrize(
    "reads",
    [
        # The other machine may have booted earlier, so that the lease would seem to be over.
        [(1010.0, "here", 31), (9000.0, "there", 41), (9010.0, "there", 31), (5.0, "there, later", 41)],
        # An agent that cannot read the boot ID and commands that can must not restart the lease in turns.
        [(1010.0, "", 31), (1020.0, "here", 21), (5.0, "", 41), (10.0, "there", 36), (15.0, "", 31)],
    ],
    ids=["another machine", "processes without the boot ID"],
)
def test_a_lease_of_unknown_age_restarts(tmp_path, monkeypatch, reads):
    """Each read has the seconds since the boot, the boot ID, and the expected remaining seconds."""
    uptime_s, boot = [1000.0], ["here"]
    replace_source(monkeypatch, boottime_s=lambda: uptime_s[0], boot_id=lambda: boot[0])
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 3, 41))
    for uptime_s[0], boot[0], left_s in reads:
        assert ledger.lease("job").left_s == left_s
    ledger.close()


class Machine:
    """A ledger on a machine whose clock and boot ID a test sets."""

    def __init__(self, ledger):
        self.ledger, self.uptime_s, self.boots, self.shows_boot = ledger, 1000.0, 0, True

    def boot_id(self):
        return f"boot {self.boots}" if self.shows_boot else ""

    def reboot(self, uptime_s=5.0):
        self.uptime_s, self.boots = uptime_s, self.boots + 1

    def left_s(self):
        lease = self.ledger.lease("job")
        return lease.left_s, lease.older_s


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Its ledger has a lease of 41 s for `job`, and one of 50 s from a change of the voters."""
    with closing(open_ledger(tmp_path / "x.ledger")) as ledger:
        made = Machine(ledger)
        replace_source(monkeypatch, boottime_s=lambda: made.uptime_s, boot_id=made.boot_id)
        bootstrap_cluster(ledger)
        ask(ledger, renew("n1", 3, 41))
        ask(ledger, renew("n1", 0, 50, VOTER_LIST))
        yield made


@pytest.mark.parametrize("uptime_s", [5.0, 9000.0])
@pytest.mark.parametrize(("passed_s", "left_s"), [(10.5, (31, 40)), (45, (0, 5)), (86400, (0, 0))])
def test_a_lease_resumes_with_what_was_left_at_the_last_renewal_of_any_role(
    machine, uptime_s, passed_s, left_s
):
    """Earlier versions leave such ledgers behind too."""
    machine.uptime_s += passed_s
    ask(machine.ledger, renew("n2", 1, 3, "another"))
    for _ in range(3):
        machine.reboot(uptime_s)
        assert machine.left_s() == left_s
        assert machine.ledger.lease("another").left_s == 3


@pytest.mark.parametrize("shows_boot", [True, False])
def test_an_idle_voter_records_that_a_lease_has_expired(machine, shows_boot):
    machine.shows_boot = shows_boot
    machine.uptime_s += 50
    machine.ledger.age_leases()
    machine.reboot()
    assert (machine.left_s(), machine.ledger.leased_s()) == ((0, 0), 0)
    assert machine.ledger.lease("job")[:2] == ("n1", 3), "a run is deposed only if it has had a lease"


def test_a_long_lease_expires_on_time_despite_repeated_aging_and_reboots(machine):
    ask(machine.ledger, renew("n1", 3, 600))
    for _ in range(3):
        for _ in range(2):
            machine.uptime_s += 60.25
            machine.ledger.age_leases()
        machine.reboot(0.0)
        machine.ledger.age_leases()
    assert machine.left_s() == (240, 0), "361.5 s have passed, and a reboot may add a second"


def test_times_without_a_boot_id_shorten_no_lease(machine):
    """The later time may be from another boot."""
    machine.shows_boot = False
    ask(machine.ledger, renew("n1", 5, 41))
    machine.reboot(9000.0)
    ask(machine.ledger, renew("n2", 1, 3, "another"))
    machine.reboot()
    assert machine.left_s() == (41, 50)


def test_aging_does_not_expire_a_lease_that_was_renewed_concurrently(machine, monkeypatch):
    """Another process renews a lease after `age` has found it over, and before `age` has the write lock."""
    transaction = machine.ledger._db.transaction

    def overtaken():
        machine.uptime_s += 2
        with closing(open_ledger(machine.ledger.path)) as other:
            ask(other, renew("n1", 3, 41))
        return transaction()

    machine.uptime_s += 45
    monkeypatch.setattr(machine.ledger._db, "transaction", overtaken)
    machine.ledger.age_leases()
    assert machine.left_s() == (41, 3)


@pytest.mark.slow
def test_aging_leases_does_not_wait_for_another_writer_but_a_renewal_does(machine):
    machine.uptime_s += 45
    with closing(sqlite3.connect(machine.ledger.path, check_same_thread=False)) as other:
        other.execute("BEGIN IMMEDIATE")
        ending = threading.Timer(2, other.rollback)
        ending.start()
        machine.ledger.age_leases()
        assert other.in_transaction
        ask(machine.ledger, renew("n1", 3, 41))
        ending.join()
    assert machine.left_s() == (41, 5)


def test_active_or_already_recorded_leases_need_no_commit(machine, monkeypatch):
    machine.uptime_s += 45
    machine.ledger.age_leases()
    machine.uptime_s += 1
    monkeypatch.setattr(machine.ledger._db, "begin", lambda: pytest.fail("it takes the write lock"))
    machine.ledger.age_leases()


@pytest.mark.parametrize(("released", "left_s"), [(True, 0), (False, 41)])
def test_a_release_ends_the_lease_permanently(machine, released, left_s):
    vacant = Tenure(3, "n1", b"claim--3").emptied(b"claim--4", released=released)
    taken = vacant.filled_by("n2", b"claim--5").transferred("n3", b"claim--7")
    for number, tenure in enumerate((vacant, taken), 9):
        news = m.Announce(POLITY, 1, "job", Ballot(number, b"attempt9"), tenure)
        handler.answer(machine.ledger, codec.encode(news))
        machine.ledger.age_leases()
    assert machine.left_s() == (left_s, 50)


def test_leases_work_without_the_boot_id(tmp_path, monkeypatch):
    """systemd can hide it from a service."""

    def refuse(*_, **__):
        raise FileNotFoundError

    monkeypatch.setattr(clock, "open", refuse, raising=False)
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    ask(ledger, renew("n1", 3, 41))
    assert ledger.lease("job").left_s == 41
    ledger.close()


def take(ledger, place, lasts_s=30):
    term = place.ticket if lasts_s else place.ticket + 1
    ask(ledger, m.Renew(ATTEMPT, POLITY, 1, place.name("job"), place.node, term, lasts_s))


def test_queue_entries_are_served_by_priority_and_ticket_until_removed_or_expired(ledger, uptime):
    bootstrap_cluster(ledger)
    late, early, modest = Place("n1", 0, 8, 0), Place("n2", 0, 6, 0), Place("n1", 1, 2, 1)
    for place in (late, early, modest):
        take(ledger, place, 10 if place is modest else 30)
    assert ask(ledger, m.AskQueue(ATTEMPT, POLITY, "job")).queue.places == (early, late, modest)
    assert (ledger.queue("other").places, list(ledger.waiters())) == ((), [key_of("job")])
    assert ledger.leased_s() == 0, "a change of the electorate need not wait for places"
    take(ledger, late, 0)
    take(ledger, late)  # a late copy
    uptime[0] += 11
    assert ledger.queue("job").places == (early,)
    assert ledger.queue("job").next_ticket(0) == 10


def test_a_queue_excerpt_has_the_nearest_entries_ahead_and_those_of_the_same_node(ledger):
    bootstrap_cluster(ledger)
    queue = [Place("own" if n in (1, 20, 25) else f"n{n}", 0, 2 * n + 2, n) for n in range(30)]
    for place in queue:
        take(ledger, place)
    reply = ask(ledger, m.AskExcerpt(ATTEMPT, POLITY, "job", queue[20]))
    assert (reply.queue.places, reply.skipped) == ((queue[1], *queue[12:21], queue[25]), 11)


def test_a_long_queue_is_truncated_to_fit_a_serf_message(ledger):
    bootstrap_cluster(ledger)
    for number in range(40):
        take(ledger, Place("n" * 50, 0, 2 * number + 2, number))
    reply = codec.decode_reply(handler.answer(ledger, codec.encode(m.AskQueue(ATTEMPT, POLITY, "job"))))
    assert [place.number for place in reply.queue.places][:3] == [0, 1, 2]
    assert len(reply.queue.places) < 40
