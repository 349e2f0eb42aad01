"""The current coordinator handles unfinished changes and known bugs of commit 290e780."""

import os
import pickle
import subprocess
import sys
from collections import defaultdict

import pytest

from polity_cli.core.consensus import epochs, horizon
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as ChangeVerdict
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec, voter_list_codec
from tests.proofs.simulation import horizon_scenarios
from tests.proofs.simulation.horizon_scenarios import is_about_to_end
from tests.proofs.simulation.scripted import Scenario, Script
from tests.proofs.simulator.voter_lists import ROLE, voter_id
from tests.support.releases import WITH_HORIZONS, export

SCENARIOS = {name: it for name, it in vars(horizon_scenarios).items() if isinstance(it, Scenario)}
EVERYBODY = range(6)

REPLAY = """
import pickle, sqlite3, sys
from polity_cli.voter import handler
from polity_cli.voter.ledger import Ledger

class Unpickler(pickle.Unpickler):
    def find_class(self, module, name):
        return super().find_class(module.replace(".core.", "."), name)

for node, (voter, messages) in Unpickler(sys.stdin.buffer).load().items():
    Ledger.open(f"{node}.db", node).close()
    db = sqlite3.connect(f"{node}.db")
    with db:
        db.execute("UPDATE self SET voter = ?", (voter,))
    db.close()
    ledger = Ledger.open(f"{node}.db", node)
    for message in messages:
        handler.answer(ledger, message)
    ledger.close()
"""
"""A program for commit 290e780: its voters handle these messages, and so write their ledger files."""


@pytest.mark.parametrize("name", SCENARIOS)
def test_each_scenario_creates_a_horizon_and_passes(name):
    assert max(SCENARIOS[name].run().horizons()) != ZERO


def forget(script, voters, *, role=ROLE, floor=0):
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0, role=role, floor=floor), voters)


def complete(script, change, voters):
    """Let a change end, and the next one begin with its record."""
    script.talk(change, voters)
    assert change.outcome.verdict is ChangeVerdict.CHANGED
    script.first = change.outcome.voter_list


HALF_DONE = {"entered": (), "accepted by one voter": (3,), "accepted by a quorum": (0, 1, 3, 4)}


def raise_a_horizon(script, accepting):
    """An old coordinator changes the voters from n0 n1 n2 to n3 n4 n5.

    It dies when its last record has reached the `accepting` voters, if there are any.
    """
    forget(script, (0, 1, 2))
    old = script.change(0, floor=50, raises=True)
    script.talk(old, EVERYBODY, until=lambda: is_about_to_end(old))
    if accepting:
        script.talk(old, EVERYBODY, until=lambda: old.state.phase is Phase.ACCEPT)
        script.reach(old, *accepting, back=False)
        old.stop()
    else:
        complete(script, old, EVERYBODY)
    knowing = [voter for voter, known in enumerate(script.horizons()) if known != ZERO]
    assert knowing == [*(accepting or EVERYBODY)]
    return old.state.voter_list


def change_twice_and_elect(script, record, voters):
    """Today's coordinators complete the change with these voters, and make two more."""
    if record.is_joint:
        complete(script, script.change(1, known=record, floor=60), voters)
    complete(script, script.change(4, target=2, floor=70), EVERYBODY)
    complete(script, script.change(0, target=0, floor=80), EVERYBODY)
    election = script.begin(Purpose.ELECT, 2, hint=False)
    script.talk(election, (1, 2))
    script.expect(election, Verdict.WON)
    assert election.outcome.tenure.term in (5, 7)


@pytest.mark.parametrize("voters", [(0, 1, 3, 4), (1, 2, 4, 5)], ids=["with n3", "without n3"])
@pytest.mark.parametrize("state", HALF_DONE)
def test_a_role_reused_two_changes_after_a_horizon_gets_a_higher_term(state, voters):
    script = Script("among-6")
    change_twice_and_elect(script, raise_a_horizon(script, HALF_DONE[state]), voters)


@pytest.fixture(scope="module")
def old_source(tmp_path_factory):
    folder = tmp_path_factory.mktemp("source")
    if not export(WITH_HORIZONS, folder):
        pytest.skip(f"there is no commit {WITH_HORIZONS} in this checkout")
    return folder


@pytest.mark.slow
@pytest.mark.parametrize("state", HALF_DONE)
def test_ledgers_that_an_old_version_wrote_with_a_horizon_open_and_repeat_no_term(
    state, old_source, tmp_path
):
    received = defaultdict(list)

    def answer(ledger, data, *reply_bytes):
        received[ledger.me().voter].append(data)
        return handler.answer(ledger, data, *reply_bytes)

    script = Script("among-6", answer=answer)
    for voter in (0, 1, 2):
        bootstrapping = epochs.offers(b"founding", script.first, voter_list_codec, chosen=True)
        received[voter_id(voter)] += map(codec.encode, bootstrapping)
    record = raise_a_horizon(script, HALF_DONE[state])
    messages = pickle.dumps({f"n{i}": (voter_id(i), received[voter_id(i)]) for i in EVERYBODY})
    env = {**os.environ, "PYTHONPATH": str(old_source)}
    subprocess.run([sys.executable, "-c", REPLAY], input=messages, env=env, cwd=tmp_path, check=True)
    before = script.horizons()
    ledgers = {node: Ledger.open(str(tmp_path / f"{node}.db"), node) for node in script.net.voters()}
    try:
        for node, ledger in ledgers.items():
            script.net.restart(node, ledger)
            script.checker.check_all(node)
        assert script.horizons() == before
        change_twice_and_elect(script, record, (1, 2, 4, 5))
    finally:
        for ledger in ledgers.values():
            ledger.close()


ALIVE = (0, 1, 3, 4)


def interrupted_change():
    """There is a horizon, and the coordinator of a change from n0 n1 n2 to n2 n3 n4 has died.

    n2 is down, so n3 is needed.
    """
    script = Script("among-5")
    forget(script, (0,), role="typo", floor=10)
    complete(script, script.change(0, floor=20, raises=True), range(3))
    dead = script.change(0, target=3, floor=30)
    script.talk(dead, ALIVE, until=lambda: dead.state.phase is Phase.LIST)
    script.talk(dead, ALIVE, until=lambda: len(dead.state.roles.lists) == 3)
    dead.stop()
    return script, dead.state.voter_list


def leave_a_bare_promise_with_n3(script):
    election = script.begin(Purpose.ELECT, 3, role="job", floor=40)
    script.reach(election, 3, back=False)
    election.stop()
    assert script.net.ledger("n3").roles() == ["job"]


@pytest.mark.parametrize("raises", [False, True], ids=["today", "290e780"])
def test_a_change_ends_although_a_needed_new_voter_has_a_bare_promise(raises):
    script, joint = interrupted_change()
    leave_a_bare_promise_with_n3(script)
    sync = script.change(0, known=joint, floor=100, raises=raises)
    for _ in range(3):
        script.talk(sync, ALIVE)
    assert sync.is_active is raises
    script.evaluate()


@pytest.mark.parametrize("message_bytes", [codec.QUERY_BYTES, 0], ids=["in batches", "role by role"])
def test_a_bare_promise_after_the_list_makes_the_coordinator_list_again(message_bytes):
    script, joint = interrupted_change()
    sync = script.change(0, known=joint, floor=100)
    script.talk(sync, ALIVE, until=lambda: is_about_to_end(sync))
    sync.state = sync.state._replace(message_bytes=message_bytes)
    leave_a_bare_promise_with_n3(script)
    complete(script, sync, ALIVE)
    assert sync.state.roles.carried == ("job",)


def test_the_next_change_merges_the_horizons_of_two_competing_old_changes():
    """One horizon has the higher round, and the other the higher term: an unused name's term may fall."""
    script, everybody = Script("among-4"), range(4)
    for purpose in (Purpose.ELECT, Purpose.RECALL) * 5:
        script.talk(script.begin(purpose, 0, floor=10), (0, 1, 2))
    script.talk(script.begin(Purpose.FORGET, 0, floor=30), (0, 1, 2))
    slow = script.change(0, target=3, floor=50, raises=True)
    script.talk(slow, (0, 1, 3), until=lambda: slow.state.promise != ZERO and slow.state.phase is Phase.LIST)
    joint = slow.state.voter_list
    script.lose(slow)
    late_lists = [script.answer(slow, voter) for voter in (0, 1, 3)]
    forget(script, everybody, role="typo", floor=60)
    script.talk(script.elect(0, floor=65), everybody)
    dead = script.change(1, known=joint, floor=70, raises=True)
    script.talk(dead, everybody, until=lambda: any(carry.tenures for carry in dead.state.carries))
    script.set_clocks(72)
    script.talk(dead, everybody, until=lambda: dead.state.phase is Phase.OFFER)
    dead.stop()
    rival = script.change(2, known=joint, floor=75, raises=True)
    script.talk(rival, (0, 2, 3), until=lambda: rival.state.phase is Phase.ACCEPT)
    script.reach(rival, 2, back=False)
    rival.stop()
    script.set_clocks(80)
    for answer in late_lists:
        script.deliver(answer)
    script.talk(slow, (0, 1, 3), until=lambda: slow.state.phase is Phase.ENTER)
    script.lose(slow)
    complete(script, slow, everybody)
    low, high = sorted(set(script.horizons()))
    assert horizon.term_of(low) > horizon.term_of(high)

    complete(script, script.change(0, target=1, floor=90), everybody)
    assert set(script.horizons()) == {horizon.at(high.round, horizon.term_of(low))}
    election = script.begin(Purpose.ELECT, 2, role="fresh", floor=100)
    script.talk(election, (1, 2))
    script.expect(election, Verdict.WON, horizon.term_of(low) + 1)
