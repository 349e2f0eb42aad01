"""Since when and why nodes hold roles, from the ledger of node n1 or from a quorum."""

from unittest.mock import Mock

import pytest

from polity_cli.core.operations.log_copy import own_log_store
from polity_cli.core.voter.log_store import PendingCopy
from polity_cli.monitoring.status import changes
from polity_cli.monitoring.status.changes import RecentChanges
from polity_cli.system.clock import Deadline
from tests.monitoring.status.histories import History
from tests.proofs.simulator.cluster import ROUND_TRIP_S
from tests.proofs.simulator.faults import Cut, Only, Slow, Way


@pytest.fixture
def cluster(simulated):
    return simulated(3)


def update(cluster, found, *, but=()):
    """Update with the tenures that n2 knows. Returns the roles that n1 asked the voters about."""
    ledger = cluster.ledger("n2")
    tenures = {role: ledger.register(role).confirmed for role in ledger.roles() if role not in but}
    cluster.sent.clear()
    found.update(cluster.session("n1"), tenures)
    return [*{message.attempt: message.role for message in cluster.sent}.values()]


def rows(found):
    return [(change.role, change.previous_holder, change.holder, change.reason) for change in found]


def test_only_a_long_vacancy_is_listed_as_a_separate_change(cluster):
    db = History(cluster, "db").fill("n1", -900, "start").empty(-500, "n1 is gone")
    db.fill("n2", -495, "succession").empty(-300, "maintenance").fill("n3", -100, "done")
    update(cluster, found := RecentChanges())
    assert rows(found.newest()) == [
        ("db", None, "n3", "done"),
        ("db", "n2", None, "maintenance"),
        ("db", "n1", "n2", "n1 is gone; succession"),
        ("db", None, "n1", "start"),
    ]
    assert found.latest("db") == found.newest()[0]


def test_a_tenure_has_its_own_reason_and_a_vacancy_that_was_seen_is_not_listed_twice(cluster):
    job = History(cluster, "job").fill("n1", -900).empty(-20, "the command ended with 1")
    update(cluster, found := RecentChanges())
    job.fill("n1", -10, "nightly [command 5f1c]")
    update(cluster, found)
    assert found.latest("job").reason == "nightly"
    assert rows(found.newest()) == [
        ("job", "n1", "n1", "the previous command ended with 1; nightly"),
        ("job", None, "n1", ""),
    ]


def test_a_transfer_to_a_run_is_one_change(cluster):
    History(cluster, "web").fill("n1", -900)
    cluster.session("n1").transfer("web", "n2", reason="new kernel")
    cluster.session("n2").transfer("web", "n2", anew=True, leased=True, reason=changes.RUN_STARTS)
    update(cluster, found := RecentChanges())
    assert found.latest("web").term == 5
    assert rows(found.newest()) == [("web", "n1", "n2", "new kernel"), ("web", None, "n1", "")]


def test_a_role_that_moves_on_during_the_read_keeps_its_log(cluster):
    web = History(cluster, "web").fill("n1", -9)
    listed = {"web": cluster.ledger("n2").register("web").confirmed}
    web.empty(-1, "the command ended with 1")
    (found := RecentChanges()).update(cluster.session("n1"), listed, services={"web"})
    assert [entry.term for entry in found.log("web")] == [1]


def test_the_job_history_lists_all_runs_back_to_the_last_success(cluster):
    job = History(cluster, "job")
    for at in range(30):
        job.fill("n2", 10 * at - 500, slot=f"W{at}").empty(
            10 * at - 495, f"the command ended with {int(at > 4)}"
        )
    update(cluster, found := RecentChanges())
    assert [run.exit_code for run in found.runs("job")] == [1] * 25 + [0]


def test_slots_are_listed_apart_from_changes(cluster):
    job = History(cluster, "job").fill("n1", -900, "by hand").empty(-800, "enough")
    for at in range(1, 12):
        job.fill("n2", 10 * at - 500, slot=f"W{at}").empty(10 * at - 495, "the command ended with 0")
    update(cluster, found := RecentChanges())
    assert rows(found.newest()) == []
    assert [run.slot for _, run in found.slots()] == [f"W{at}" for at in range(11, 4, -1)]
    assert found.latest("job").reason == "the command ended with 0"


def test_a_busy_role_hides_neither_the_changes_nor_the_slots_of_others(cluster):
    History(cluster, "weekly").fill("n1", -9000, slot="W1").empty(-8990, "the command ended with 0")
    History(cluster, "web").fill("n1", -5000, "start")
    for at in range(-900, 0, 40):
        History(cluster, "busy").fill("n2", at, "again").empty(at + 1)
    roles = [f"hourly-{n}" for n in range(16)]
    for history in (History(cluster, role) for role in roles):
        for at in range(7):
            history.fill("n1", at * 10 - 500, slot=str(at)).empty(at * 10 - 495, "the command ended with 0")
    update(cluster, found := RecentChanges())
    assert [change.role for change in found.newest()] == ["busy"] * changes.CHANGES_OF_ROLE + ["web"]
    assert len(found.slots()) == changes.MAX_SLOTS
    assert {role for role, _ in found.slots()} == {"weekly", *roles}
    assert found.slots()[-1][0] == "weekly"


def test_only_logs_of_changed_roles_are_read(cluster):
    for role in "abc":
        History(cluster, role).fill("n1", -90, "start")
    read = cluster.ledger("n1").history = Mock(wraps=cluster.ledger("n1").history)
    found = RecentChanges()
    assert [update(cluster, found) for _ in range(2)] == [[], []]
    History(cluster, "b").empty(-9, "end")
    assert update(cluster, found, but="c") == []
    assert [call.args[0] for call in read.call_args_list] == ["a", "b", "c", "b"]
    assert found.latest("c") is None
    assert "c" not in {change.role for change in found.newest()}


@pytest.mark.parametrize("hears_news", [False, True], ids=["nothing", "no reason"])
def test_a_quorum_reports_what_this_node_missed(cluster, hears_news):
    cut = Cut(["n2"], ["n1"])
    cluster.faults = [Only(Way.ASK, cut) if hears_news else cut]
    History(cluster, "db").fill("n2", -90, "why not")
    cluster.heal()
    found = RecentChanges()
    with cluster.without("n2", "n3"):
        update(cluster, found)
    assert [update(cluster, found) for _ in range(2)] == [["db"], []]
    assert found.latest("db").reason == "why not"


def twenty_roles_that_n1_missed(cluster, **options):
    with cluster.without("n1"):
        for number in range(20):
            History(cluster, f"r{number}").fill("n2", -90, **options)


def test_many_unknown_roles_are_queried_in_batches(cluster, monkeypatch):
    twenty_roles_that_n1_missed(cluster, reason="start")
    monkeypatch.setattr(changes, "_QUERY_BUDGET_S", 3.5 * ROUND_TRIP_S)
    found = RecentChanges()
    asked = [update(cluster, found) for _ in range(3)]
    assert [len(roles) for roles in asked] == [4, 4, 4]
    assert len({role for roles in asked for role in roles}) == 12


def test_a_single_update_asks_about_all_unknown_roles(cluster):
    twenty_roles_that_n1_missed(cluster, slot="1")
    cluster.faults = [Slow(node, 0.1) for node in cluster.voters()]
    update(cluster, found := RecentChanges(is_once=True))
    assert len(found.slots()) == 20


def test_few_reasons_are_asked_for_at_once_and_those_of_slots_first(cluster, monkeypatch):
    monkeypatch.setattr(changes, "_QUERY_BUDGET_S", 100)
    for number in range(3):
        History(cluster, f"r{number}").fill("n1", number - 90)
    History(cluster, "job").fill("n1", -900, slot="1").empty(-800)
    found = RecentChanges()
    assert update(cluster, found) == ["job"]
    for expected in (["r2"], ["r1"], ["r0"], []):
        assert update(cluster, found) == expected


def test_a_new_holder_does_not_get_the_date_and_reason_of_the_old_one(cluster):
    db = History(cluster, "db").fill("n1", -900, "start")
    update(cluster, found := RecentChanges())
    with cluster.without("n1"):
        db.empty(-20).fill("n2", -10)
    cluster.kill("n2", "n3")
    update(cluster, found)
    assert found.latest("db") is None


def fates(found):
    return [(run.slot, run.how_it_ended) for _, run in found.slots()]


def test_a_command_whose_lease_expired_counts_as_interrupted_without_a_new_tenure(cluster):
    History(cluster, "job").fill("n2", -90, slot="1")
    cluster.session("n2").leases.renew("job", 1, 5, deadline=Deadline(5))
    update(cluster, found := RecentChanges())
    assert (update(cluster, found), fates(found)) == ([], [("1", "is running")])
    cluster.sleep(6)
    update(cluster, found)
    assert (update(cluster, found), fates(found)) == ([], [("1", "was interrupted: the lease of n2 is over")])


@pytest.mark.parametrize("away", [(), ("n1",)], ids=["in the ledger", "from the voters"])
def test_a_slot_stays_known_behind_many_tenures_without_a_slot(cluster, away):
    job = History(cluster, "job")
    with cluster.without(*away):
        job.fill("n2", -900, slot="1").empty(-895, "the command ended with 0")
    found = RecentChanges()
    for _ in range(2):
        for _ in range(20):
            job.fill("n2", -800).empty(-800, "the command ended with 1")
        asked = update(cluster, found)
        assert fates(found) == [("1", "exited with status 0 after 5 s")]
    assert asked == []


@pytest.mark.parametrize("is_once", [True, False])
@pytest.mark.parametrize("codes", [(0, 1, 1), (1, 1, 0)])
@pytest.mark.parametrize("missed_steps", [1, 2, 3, 6])
@pytest.mark.parametrize("first_missed", range(9))
def test_a_node_that_was_off_knows_each_run_since_the_last_success(
    cluster, first_missed, missed_steps, codes, is_once
):
    n2 = cluster.session("n2")

    def steps():
        for slot, code in enumerate([*codes, None]):
            won = n2.elect("job", slot=str(slot), leaves_slot_free=True, leased=True, reason="due").tenure
            n2.leases.renew("job", won.term, 600, deadline=Deadline(5))
            yield
            n2.use_slot("job", won, str(slot))
            yield
            if code is not None:
                n2.recall("job", exit_code=code, reason=f"the command ended with {code}")
                yield

    found = RecentChanges(is_once=is_once)
    job = steps()
    for number in range(11):
        is_off = first_missed <= number < first_missed + missed_steps
        with cluster.without(*(["n1"] if is_off else [])):
            next(job)
        if not (is_off or is_once):
            update(cluster, found)
    update(cluster, found)
    expected = [None, 1, 1, 0] if codes[-1] else [None, 0]
    assert [run.exit_code for run in found.runs("job")][: len(expected)] == expected


def test_a_long_running_reader_notices_that_its_voter_has_copied_the_logs(cluster):
    History(cluster, "db").fill("n1", -10)
    update(cluster, found := RecentChanges())
    ledger = cluster.ledger("n1")
    (late,) = ledger.history("db", 2, 1)
    store = own_log_store(cluster.session("n1"))
    store.save(cluster.record.polity, {"db": [late._replace(at=5, reason="start")]})
    store.mark_done(PendingCopy(ledger.me().voter, cluster.record, []))
    update(cluster, found)
    assert (found.latest("db").at, found.latest("db").reason) == (5, "start")
