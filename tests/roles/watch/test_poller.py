"""What wakes the poller, what it asks, and what it puts into the outbox."""

import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Announce, Fetch
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.wire import codec
from polity_cli.errors import TwoPolities
from polity_cli.roles.watch import poller as module
from polity_cli.roles.watch.outbox import Outbox
from polity_cli.roles.watch.poller import Poller, Reading, WakeUp
from polity_cli.serf.types import QueryEvent, UserEvent
from polity_cli.system.stop import Stop
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import voter_id
from tests.support.watching import POLITY, until


def announced(role: str, term: int, *, name: str = "polity") -> UserEvent:
    tenure = Tenure(term, "n1" if term % 2 else None, b"c" * 8)
    message = Announce(b"p" * 8, 1, role, Ballot(term, b"a" * 8, 0), tenure)
    return UserEvent(name, 1, codec.encode(message), False)


def set_up(ask, *, roles=(), every_s=600, state=None):
    made = SimpleNamespace(outbox=Outbox(state, ("fake",)), wake_up=WakeUp(), stop=Stop())
    made.seen = lambda: [(change.role, change.term) for change in made.outbox.pending("fake")]
    options = {"roles": roles, "every_s": every_s, "ask": ask, "stop": made.stop}
    made.poller = Poller(made.outbox, made.wake_up, node="n9", **options)
    return made


@contextmanager
def polling(ask, **options):
    made = set_up(ask, **options)
    thread = threading.Thread(target=made.poller.run, daemon=True)
    thread.start()
    try:
        yield made
    finally:
        made.stop.set()
        made.wake_up.wake_for_all()
        thread.join(30)
        assert not thread.is_alive()


def bootstrap_again(cluster):
    """All nodes get new ledgers, and found another polity. Returns what the poller logs about that."""
    for number, node in enumerate(cluster.voters(), 11):
        cluster.add(node, MemoryLedger(voter_id(number)))
    new = cluster.bootstrap_another(*cluster.voters()).polity.hex()
    return f"the cluster ID is now {new} instead of {POLITY}, so all roles are reported again"


# Queries.


def test_the_poller_first_queries_all_roles_and_then_the_role_of_each_event(roles) -> None:
    roles.move(backup=3, primary=2)
    roles.cluster.session("n1").recall("vain")
    with polling(roles.ask) as made:
        until(lambda: made.seen() == [("backup", 3), ("primary", 2)], "the first report")
        roles.move(backup=4)
        made.wake_up.wake_for_event(announced("backup", 4), "polity")
        until(lambda: made.seen()[2:] == [("backup", 4)], "the change")
    assert roles.asked == [None, frozenset({"backup"})]
    change = made.outbox.pending("fake")[-1]
    assert (change.previous_term, change.holder, change.node) == (3, None, "n9")
    assert change.seen.endswith("Z")


def test_the_first_report_has_the_newest_term_and_later_ones_leave_none_out(roles):
    made = set_up(roles.ask)
    for term in (3, 7):
        roles.move(backup=term)
        assert made.poller.poll()
    assert made.seen() == [("backup", term) for term in (3, 4, 5, 6, 7)]


def test_in_a_new_cluster_without_roles_no_term_is_left_out(roles, caplog):
    roles.move(backup=7)
    made = set_up(roles.ask)
    assert made.poller.poll()
    line = bootstrap_again(roles.cluster)
    assert made.poller.poll()
    assert caplog.messages == [line]
    assert made.poller._is_new("backup", 1)
    roles.move(backup=2)
    assert made.poller.poll()
    assert made.seen() == [("backup", 7), ("backup", 1), ("backup", 2)]


def test_a_cluster_is_reported_only_after_an_operation_in_it_succeeded(simulated):
    """If two polities are in one cluster, either may answer first, and the outbox would forget the other."""
    cluster = simulated(3, 4)
    cluster.bootstrap_another("n4")
    cluster.add("n5")
    found = module.ask_quorum(cluster.client("n5"), Stop(), None, lambda *_: None)
    with pytest.raises(TwoPolities):
        next(found)


def test_no_term_is_left_out_if_the_role_moves_on_during_the_query(roles):
    roles.move(backup=5)
    made = set_up(roles.ask)
    made.poller.poll()
    roles.move(backup=8)
    roles.cluster.before("tenures", roles.cluster.session("n3").elect, "backup")
    made.poller.poll()
    assert made.seen() == [("backup", term) for term in (5, 6, 7, 8)]


def test_a_flood_of_events_does_not_prevent_a_query_about_all_roles() -> None:
    wake_up = WakeUp()
    wake_up.wake("backup", 9)
    assert wake_up.wait(0.0, lambda *_: True) is None


def test_a_change_without_an_event_is_found_by_the_next_poll(roles) -> None:
    roles.move(backup=1)
    with polling(roles.ask, every_s=0.3) as made:
        until(lambda: made.seen() == [("backup", 1)], "the first report")
        roles.move(backup=2, unheard=1)
        until(lambda: made.seen()[1:] == [("backup", 2), ("unheard", 1)], "both changes")
    assert set(roles.asked) == {None}


def test_only_a_quorums_answer_is_reported(roles) -> None:
    """Events may be forged, early, repeated or old."""
    roles.move(backup=3)
    with polling(roles.ask) as made:
        until(lambda: made.seen() == [("backup", 3)], "the first report")
        for event in (announced("backup", 3), announced("backup", 2), announced("backup", 3)):
            made.wake_up.wake_for_event(event, "polity")
        made.wake_up.wake_for_event(announced("forged", 9), "polity")
        until(lambda: frozenset({"forged"}) in roles.asked, "the query")
        roles.move(backup=8)
        made.wake_up.wake_for_event(announced("backup", 5), "polity")
        until(lambda: made.seen()[-1] == ("backup", 8), "the change")
    assert roles.asked == [None, frozenset({"forged"}), frozenset({"backup"})]


@pytest.mark.parametrize(
    "event",
    [
        None,
        announced("backup", 9, name="another"),
        UserEvent("polity", 1, b"nonsense", False),
        UserEvent("polity", 1, codec.encode(Fetch(b"a" * 8, b"", 0)), False),
        QueryEvent(1, "polity", 1, announced("backup", 9).payload),
        UserEvent(
            "polity",
            1,
            codec.encode(Announce(b"p" * 8, 1, "", Ballot(1, b"", 0), Tenure(1, None, b""))),
            False,
        ),
    ],
)
def test_other_events_are_ignored(event: UserEvent | QueryEvent | None) -> None:
    wake_up = WakeUp()
    wake_up.wake_for_event(event, "polity")
    wake_up.wake_for_event(announced("last", 1), "polity")
    assert wake_up.wait(5, lambda role, term: True) == frozenset({"last"})


def test_only_watched_roles_are_asked_about(roles) -> None:
    roles.move(backup=1, other=1)
    with polling(roles.ask, roles=("backup", "unborn")) as made:
        until(lambda: made.seen() == [("backup", 1)], "the first report")
        made.wake_up.wake_for_event(announced("other", 5), "polity")
        roles.move(unborn=1)
        made.wake_up.wake_for_event(announced("unborn", 1), "polity")
        until(lambda: made.seen()[1:] == [("unborn", 1)], "the change")
    assert roles.asked == [frozenset({"backup", "unborn"}), frozenset({"unborn"})]


def test_a_watched_role_that_was_never_held_is_logged_once(roles, caplog) -> None:
    roles.move(backup=1)
    made = set_up(roles.ask, roles=("backup", "bakcup"))
    assert made.poller.poll()
    assert made.poller.poll()
    assert caplog.messages == ["no node has held bakcup yet; `polity roles` lists the existing roles"]


def test_an_event_is_about_a_watched_role_in_whatever_form_its_name_was_typed() -> None:
    poller = set_up(None, roles=("cafe\u0301",)).poller
    assert [poller._is_new(role, 1) for role in ("café", "cafe\u0301", "cafe")] == [True, True, False]


def test_after_lost_events_all_roles_are_queried(roles) -> None:
    roles.move(backup=1)
    with polling(roles.ask) as made:
        until(lambda: made.seen() == [("backup", 1)], "the first report")
        roles.move(backup=2)
        made.wake_up.wake_for_all()
        until(lambda: made.seen()[1:] == [("backup", 2)], "the change")


def test_nonexistent_roles_do_not_exhaust_memory() -> None:
    wake_up = WakeUp()
    for number in range(5000):
        wake_up.wake(f"role-{number}", 1)
    assert len(wake_up._terms) <= 1000
    assert wake_up.wait(5, lambda role, term: False) is None, (
        "a query about all roles covers the forgotten ones"
    )


# Errors.


def test_a_missing_quorum_is_logged_and_the_query_is_retried(roles, caplog) -> None:
    roles.move(backup=1)
    roles.cluster.kill("n1", "n3")
    with polling(roles.ask, every_s=0.3) as made:
        until(lambda: len(caplog.messages) >= 2, "two errors")
        roles.cluster.heal()
        until(lambda: made.seen() == [("backup", 1)], "the change")
        until(lambda: "answers again" in caplog.messages[-1], "the recovery")
    why = "1 of 3 voters answered, 2 are needed; no answer from n1, n3"
    assert caplog.messages[0] == f"cannot determine the role holders: {why}"
    assert caplog.messages[1] == f"cannot determine the role holders (2 failures in a row): {why}"


def test_repeated_errors_are_logged_with_backoff(roles, caplog) -> None:
    roles.cluster.kill("n1", "n3")
    made = set_up(roles.ask)
    for _ in range(64):
        assert not made.poller.poll()
    assert len(caplog.messages) == 7


def test_a_bootstrap_is_not_logged_as_a_recovery(simulated, caplog):
    cluster = simulated(0, 3)
    made = set_up(partial(module.ask_quorum, cluster.client("n2"), Stop()))
    assert not made.poller.poll()
    cluster.bootstrap(3)
    assert made.poller.poll()
    [line] = caplog.messages
    assert line.startswith(
        "cannot determine the role holders: no polity cluster has been bootstrapped on these nodes. if this"
    )
    assert "run `polity found`" in line


def test_after_an_error_all_roles_are_queried(roles, caplog) -> None:
    roles.move(backup=1, primary=1)
    with polling(roles.ask) as made:
        until(lambda: len(made.seen()) == 2, "the first report")
        roles.move(backup=2, primary=2)
        roles.cluster.kill("n1", "n3")
        made.wake_up.wake_for_event(announced("backup", 2), "polity")
        until(lambda: caplog.messages, "an error")
        roles.cluster.heal()
        made.wake_up.wake_for_event(announced("backup", 2), "polity")
        until(lambda: len(made.seen()) == 4, "both changes")


def test_changes_read_before_an_error_are_still_reported(roles):
    roles.move(backup=1, primary=1)
    made = set_up(roles.ask)
    made.poller.poll()
    roles.move(backup=2, primary=3)
    roles.cluster.before("tenures", roles.cluster.kill, "n1", "n3")
    assert not made.poller.poll()
    assert made.seen()[2:] == [("backup", 2)]


def test_a_new_cluster_is_logged_and_its_roles_are_reported(roles, caplog):
    roles.move(backup=7)
    made = set_up(roles.ask)
    made.poller.poll()
    line = bootstrap_again(roles.cluster)
    roles.move(backup=3)
    made.poller.poll()
    assert (made.seen(), caplog.messages) == ([("backup", 7), ("backup", 3)], [line])


def test_an_older_term_is_not_reported():
    made = set_up(lambda *_: [Reading(POLITY, "backup", term, None) for term in (7, 6, 7, 3, 9)])
    made.poller.poll()
    assert made.seen() == [("backup", 7), ("backup", 9)]


def test_an_error_caused_by_the_stop_is_not_logged(roles, caplog):
    made = set_up(lambda *asked: module.ask_quorum(roles.cluster.client("n2"), made.stop, *asked))
    made.stop.set()
    assert not made.poller.poll()
    assert caplog.messages == []


def test_an_outbox_that_cannot_be_written_is_logged(roles, tmp_path: Path, caplog) -> None:
    roles.move(backup=1)
    folder = tmp_path / "folder"
    made = set_up(roles.ask, state=str(folder / "state"))
    poller = made.poller
    folder.rename(tmp_path / "elsewhere")
    assert not poller.poll()
    (tmp_path / "elsewhere").rename(folder)
    assert poller.poll()
    assert made.seen() == [("backup", 1)]
    assert caplog.messages[0].startswith("cannot report changes: cannot save pending changes in ")
    assert caplog.messages[1:] == ["changes are saved again"]
