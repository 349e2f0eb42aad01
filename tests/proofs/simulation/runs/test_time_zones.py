"""One cron entry on nodes in several time zones, each of which starts it at its own 03:00.

Z1  the command starts at most once per night
Z2  it starts in every night in which a node asks, whichever nodes are down or have changed their zone
Z3  a node that skips its run because of another zone reports that
"""

from datetime import UTC, datetime
from random import Random
from zoneinfo import ZoneInfo

import pytest

from polity_cli.roles.run import use
from polity_cli.roles.run.acquiring import permission
from polity_cli.roles.run.slots import clocks, cron
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs import call as call_module
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.retries import SLOT_AT, line_on
from tests.proofs.simulation.runs.schedule import Simulation

LINE = "0 3 * * *"
TOKYO, BERLIN, LONDON = ZONES = "Asia/Tokyo", "Europe/Berlin", "Europe/London"
NODES = ("n0", "n1", "n2")
NIGHT_S, ZONE_S = 100.0, 25.0
"""The simulation compresses a night, and the time between two zones. All slots lie in the past."""


class Nights(Simulation):
    """Each night is the zone of each node, or None for a node that is down."""

    def __init__(self, nights, folder, seconds):
        self.nights = nights
        self._starts = {}
        events = []
        for number, zones in enumerate(nights):
            for node, zone in zip(NODES, zones, strict=True):
                if zone is None:
                    events.append(Incident(number * NIGHT_S + 1, node, Kind.CRASH))
                    events.append(Incident((number + 1) * NIGHT_S, node, Kind.RESTART))
                    continue
                slot = datetime(2026, 1, 10 + number, 3, tzinfo=ZoneInfo(zone)).astimezone(UTC)
                at_s = number * NIGHT_S + 5 + ZONES.index(zone) * ZONE_S
                plan = line_on(node, at_s, slot=cron.slot_at(int(slot.timestamp())), seconds=seconds)
                self._starts[node, plan.slot] = number, zone
                events.append(plan)
        super().__init__(plan_of(*events)._replace(has_direct_way=True), folder)
        self.environment.started_at = SLOT_AT
        self.span_s = len(nights) * NIGHT_S + 1

    def _zone(self):
        plan = self._plan_of(current().name)
        return self._starts[plan.node, plan.slot][1]

    def run(self):
        execute = call_module.execute

        def with_schedule(job, *arguments, **options):
            job = job._replace(work=job.command._replace(argv=("job",)), slot=job.slot._replace(line=LINE))
            return execute(job, *arguments, **options)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(call_module, "execute", with_schedule)
            patch.setattr(clocks, "cron_zone", lambda: ZoneInfo(self._zone()))
            for module in (clocks, use):
                patch.setattr(module, "zone_name", self._zone)
            super().run()

    def _finish(self):
        starts = [self._starts[event.node, event.slot] for event in self.events if event.kind == "start"]
        for number in range(len(self.nights)):
            zones = [zone for night, zone in starts if night == number]
            if len(zones) != 1:
                raise Violation(f"{'Z1' if zones else 'Z2'}: in night {number}, the job has run in {zones}")
        for call in self.calls:
            said = "".join(self.environment.said.get(call.name, ()))
            if ("at the same local time" in said) == (self._starts[call.plan.node, call.plan.slot] in starts):
                raise Violation(f"Z3: {call.name} reports {said!r}")


@pytest.fixture
def play(tmp_path):
    return lambda nights, seconds=1.0: Nights(nights, str(tmp_path), seconds).run()


MIXED = BERLIN, LONDON, LONDON
CASES = {
    "two zones": [MIXED, MIXED],
    "three zones": [ZONES, ZONES],
    "all nodes move west, then east": [(zone,) * 3 for zone in (TOKYO, LONDON, BERLIN)],
    "the first node is lost, and returns": [MIXED, (None, LONDON, LONDON), MIXED, MIXED],
}


@pytest.mark.parametrize("case", CASES)
def test_the_job_runs_once_each_night(play, case):
    play(CASES[case])


def test_a_node_skips_its_run_while_that_of_another_zone_is_still_active(play):
    play([MIXED], seconds=ZONE_S + 10)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_the_invariants_hold_while_nodes_fail_and_change_zones(play, seed):
    rng = Random(seed)
    nights = [rng.choices(ZONES, k=3) for _ in range(5)]
    for zones in rng.sample(nights, 3):
        zones[rng.randrange(3)] = None
    play(nights, seconds=rng.choice((0.1, 5.0)))


def the_winner_does_not_check(patch):
    patch.setattr(permission, "check_not_run_in_other_zone", lambda *_: None)


def a_node_that_skips_records_its_zone(patch):
    def check_then_record(session, spec, won):
        try:
            clocks.check_not_run_in_other_zone(session, spec, won)
        finally:
            use.record_use(session, spec.role, spec, won, 5.0)

    patch.setattr(permission, "check_not_run_in_other_zone", check_then_record)


def a_returning_node_trusts_its_own_record(patch):
    patch.setattr(use, "follows_other_schedule", lambda *_: False)


def the_date_is_ignored(patch):
    shipped = cron._wall_time
    patch.setattr(cron, "_wall_time", lambda slot, zone: shipped(slot, zone).time())


@pytest.mark.parametrize(
    ("plant", "case", "breaks"),
    [
        (the_winner_does_not_check, "two zones", "Z1"),
        (a_node_that_skips_records_its_zone, "three zones", "Z1"),
        (a_returning_node_trusts_its_own_record, "the first node is lost, and returns", "Z1"),
        (the_date_is_ignored, "the first node is lost, and returns", "Z2"),
    ],
)
def test_an_injected_bug_is_found(play, monkeypatch, plant, case, breaks):
    plant(monkeypatch)
    with pytest.raises(Violation, match=breaks):
        play(CASES[case])
