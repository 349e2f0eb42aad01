"""A role that is moved to a node which has just booted, and still has the run file of its last term."""

import pytest

from polity_cli.roles.run.releasing import abandoned_roles
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed.machine import Machine
from tests.proofs.simulation.runs.moves.clusters import play
from tests.proofs.simulation.runs.moves.scenarios import PAUSE, PIN, REBALANCE, Scenario
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulator.voter_lists import ROLE

pytestmark = pytest.mark.slow

REBOOT = Incident(0.0, "n0", Kind.CRASH, ("20",)), 14.0, f"transfer {ROLE} --to=n2", 4.0
MOVES = {
    "transfer": Scenario(f"transfer {ROLE} --to=n0 --until-up --timeout=60", REBOOT, ends_on=("n0",)),
    "rebalance": Scenario(REBALANCE, REBOOT, prefer="n0", ends_on=("n0",)),
}
DISK_PIN = Scenario(f"{PIN} --on=n0", (*REBOOT, PAUSE))


@pytest.fixture(autouse=True)
def late_supervisor(monkeypatch):
    """A supervisor whose ledger has already seen a later term stands by, and leaves the run file as it is."""
    shipped = Machine.boot

    def boot(self, *, is_managed):
        shipped(self, is_managed=False)
        if is_managed:
            self.systemd.call_later(5.0, lambda: self.add_service(adopts=False))

    monkeypatch.setattr(Machine, "boot", boot)


def release_any_term(patch):
    def is_left_by_run(session, record, current, deadline, shipped=abandoned_roles._is_left_by_run):
        return shipped(session, record, current, deadline) if record.term else current.holder == session.node

    patch.setattr(abandoned_roles, "_is_left_by_run", is_left_by_run)


@pytest.mark.parametrize("name", MOVES)
def test_the_service_moves_once(monkeypatch, name):
    releases, shipped = [], abandoned_roles._recall

    def recall(*arguments):
        releases.append(shipped(*arguments))
        return releases[-1]

    monkeypatch.setattr(abandoned_roles, "_recall", recall)
    assert [node for node, _ in play(MOVES[name]).starts] == ["n0", "n1", "n2", "n0"]
    assert releases == [False]


def test_a_request_for_the_disk_does_not_end_the_pause():
    (pin,) = (command for command in play(DISK_PIN).commands if command.words[0] == "pin")
    assert "is pinned to n0, and its service is not started" in pin.output


def test_injected_bug_the_request_for_the_disk_is_released(monkeypatch):
    release_any_term(monkeypatch)
    with pytest.raises(Violation, match=r"G8|C3"):
        play(DISK_PIN)


@pytest.mark.parametrize("name", MOVES)
def test_injected_bug_a_moved_role_is_released(monkeypatch, name):
    release_any_term(monkeypatch)
    with pytest.raises(Violation, match="C3"):
        play(MOVES[name])
