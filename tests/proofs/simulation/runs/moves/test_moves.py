"""The service returns after a node fails at any step of a command, and injected bugs are found."""

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import verdicts
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.monitoring.status import holder_problems
from polity_cli.roles.run import takeover
from polity_cli.services.maintenance import pin, pin_cases
from polity_cli.services.maintenance.moved_services import MovedServices
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.moves.clusters import Outage, play
from tests.proofs.simulation.runs.moves.scenarios import SCENARIOS
from tests.proofs.simulation.runs.moves.sweep import all_outages, violations
from tests.proofs.simulation.runs.process import current

pytestmark = pytest.mark.slow

_VARIANTS = {
    *("transfer-no-fence", "transfer-to-broken", "transfer-to-drained", "drain-force", "drain-rolled-back"),
    *("drain-run", "pin-all", "pin-paused", "unpin-paused", "unpin-failing", "supervisor-stop"),
    "pin-paused-on-target",
}
"""These scenarios are left to the full sweep, to save time in CI."""


def _target_dies_at_last_write(name, steps):
    """Returns the outage that most easily strands a service: the role goes to a node that has just died."""
    writes = [number for number, step in enumerate(steps) if step.is_command_write]
    return Outage(max(writes, default=0), SCENARIOS[name].ends_on[0])


def _target_dies_at_request(name):
    """Returns the outage that leaves only the request for a disk pin, the first write to the role."""
    steps = play(SCENARIOS[name]).counter.steps
    writes = (n for n, step in enumerate(steps) if step.is_command_write and step.text.endswith(" leader"))
    return Outage(next(writes), "n1")


@pytest.mark.parametrize("name", [name for name in SCENARIOS if name not in _VARIANTS])
def test_the_service_returns_after_the_target_dies(name):
    steps = play(SCENARIOS[name]).counter.steps
    play(SCENARIOS[name], _target_dies_at_last_write(name, steps))


@pytest.mark.release
@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", SCENARIOS)
def test_the_service_returns_after_a_fault_at_each_step(name):
    steps = play(SCENARIOS[name]).counter.steps
    assert not list(violations(name, all_outages(steps)))


def _a_move_never_expires(patch):
    shipped = Session.transfer

    def transfer(*arguments, **options):
        if current().name.startswith("`polity"):
            options["leased"] = False
        return shipped(*arguments, **options)

    patch.setattr(Session, "transfer", transfer)


def _standbys_wait_forever_for_the_first_lease(patch):
    patch.setattr(takeover, "first_lease_s", lambda bounds: 1e6)


def _resume_leaves_the_pause(patch):
    shipped = Session.recall

    def recall(*arguments, **options):
        if options.get("holder") == PAUSED:
            options["term"] = 0
        return shipped(*arguments, **options)

    patch.setattr(Session, "recall", recall)


def _unpin_does_not_wait_for_the_holder(patch):
    patch.setattr(pin.Unpinning, "_await_holder", lambda *_: None)


def _pin_does_not_wait_for_the_mount(patch):
    patch.setattr(pin_cases, "obstacle_to_disk", lambda case: None)


@pytest.mark.parametrize(
    ("inject", "name", "claim"),
    [
        (_a_move_never_expires, "transfer", "C1"),
        (_a_move_never_expires, "rebalance", "C1"),
        (_standbys_wait_forever_for_the_first_lease, "transfer-run", "C1"),
        (_resume_leaves_the_pause, "resume", "C1"),
        (_unpin_does_not_wait_for_the_holder, "unpin", "C1"),
        (_pin_does_not_wait_for_the_mount, "pin-paused", "C3"),
        (_resume_leaves_the_pause, "pause", "C2"),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, inject, name, claim):
    inject(monkeypatch)
    scenario = SCENARIOS[name]
    with pytest.raises(Violation, match=claim):
        play(scenario, _target_dies_at_last_write(name, play(scenario).counter.steps))


def test_a_drain_also_waits_for_a_service_that_a_reboot_has_moved(monkeypatch):
    reboot = [Outage(4, "n0", 2.0)]  # as the drain writes its mark
    assert not list(violations("drain-rolled-back", reboot))
    monkeypatch.setattr(MovedServices, "_should_be_up", lambda *_: False)
    (found,) = violations("drain-rolled-back", reboot)
    assert "has succeeded, but the service is down" in found


@pytest.mark.parametrize("name", ["pin-failing", "pin-paused-on-target"])
def test_status_leads_out_of_a_pin_whose_node_died_before_it_was_confirmed(name):
    simulation = play(SCENARIOS[name], _target_dies_at_request(name))
    assert simulation.commands[-1].exit_code == 0
    assert ["unpin", "leader"] in [command.words for command in simulation.commands]


def _guards_ignore_a_pause(patch):
    shipped = verdicts.verdict

    def verdict(op, current):
        return shipped(op._replace(order=op.order._replace(keeps_pause=False)), current)

    patch.setattr(verdicts, "verdict", verdict)


def test_a_recall_that_ends_a_pause_is_found(monkeypatch):
    _guards_ignore_a_pause(monkeypatch)
    with pytest.raises(Violation, match="G8"):
        play(SCENARIOS["recall-paused"])


def test_a_hint_that_loses_the_pause_is_found(monkeypatch):
    _guards_ignore_a_pause(monkeypatch)
    monkeypatch.setattr(holder_problems, "recall_command", lambda role, _: f"polity recall {role}")
    name = "pin-paused-on-target"
    with pytest.raises(Violation, match="G8"):
        play(SCENARIOS[name], _target_dies_at_request(name))
