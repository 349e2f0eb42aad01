"""Failovers, drains and `polity rebalance` with many services, using the real code."""

from collections import Counter
from contextlib import contextmanager
from math import inf
from random import Random
from tempfile import TemporaryDirectory

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.errors import OutcomeUnknown, PolityError, StillWorking
from polity_cli.roles.run.spec import Bounds
from polity_cli.roles.run.waiting import spread
from polity_cli.roles.run.waiting.queue import OwnPlace
from polity_cli.roles.run.waiting.spread import StandbyBalancer
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.rebalance import Rebalance
from polity_cli.services.maintenance.retry_loop import RetryLoop
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.runs import check_runs, spans
from tests.proofs.simulation.runs import call as call_module
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.reporting import Reporting
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.faults import Way

pytestmark = pytest.mark.slow
NODES = "n0", "n1", "n2"
LEASE_S = 10


class Fleet(Simulation):
    """Three voters, and with shape 5 two nodes that do not vote. `story` takes the steps."""

    def __init__(self, story, folder, shape):
        first = (Incident(0.1, "n0", Kind.REPLACE, NODES),) * (shape == "5")
        super().__init__(Schedule(0, shape, (), first, False, None, True), folder)
        self.span_s = 3.0
        self.net = self.environment.net
        self.homes = {}
        self.steps_back_s = []
        self.questions = 0
        self._story = story

    def _finish(self):
        execute, step_back = call_module.execute, OwnPlace.step_back

        def with_home(job, *arguments, **options):
            job = job._replace(
                work=job.command._replace(argv=(job.role,)), prefer=self.homes.get(job.role, "")
            )
            return execute(job, *arguments, **options)

        def noting(place, queue):
            self.steps_back_s.append(self.net.now_s)
            step_back(place, queue)

        with pytest.MonkeyPatch.context() as self.patch:
            self.patch.setattr(call_module, "execute", with_home)
            self.patch.setattr(OwnPlace, "step_back", noting)
            reporting = Reporting(self.environment)
            reporting.set_up(self.patch)
            self._helpers += map(reporting.start, self.environment.nodes)
            self._story(self)
        check_runs(self.events)

    def _cut(self, parcel, chance):
        self.questions += parcel.way is Way.ASK
        return super()._cut(parcel, chance)

    def add(self, roles, nodes=NODES, gap_s=0.0, **fields):
        """The first node gets all roles, and the others stand by in this order."""
        for node in nodes:
            for role in roles:
                plan = RunPlan(0.0, node, inf, wait=True, takes_over=True, repeats=99, rest_s=1.0, role=role)
                self._call(plan._replace(bounds=Bounds.of_lease(LEASE_S), **fields))
                self.wait(gap_s)
            self.wait(2.0)

    def wait(self, seconds):
        self.net.run(self.net.now_s + seconds)

    def crash(self, node):
        self._apply_incident(Incident(0.0, node, Kind.CRASH))

    def holders(self):
        return {call.plan.role: call.plan.node for call in self.calls if call.is_working}

    def load(self):
        return sorted(Counter(self.holders().values()).values())

    def starts_after(self, at_s):
        return [event for event in self.events if event.kind == "start" and event.at > at_s]

    def command(self, work, limit_s=300.0):
        """Run a drain or a rebalance on n1. Returns its error, if any."""
        errors = []

        def run():
            with Client(self.environment.settings("n1")) as client:
                try:
                    work(RetryLoop(client.session, Deadline(limit_s), Stop(), self.environment.say))
                except PolityError as error:
                    errors.append(error)

        self._helpers.append(process := Process(self.net, f"command {len(self._helpers)}", "n1", run))
        self.net.run(self.net.now_s + limit_s + 60, done=lambda: process.is_over)
        assert process.is_over
        return errors[0] if errors else None

    def rebalance(self):
        work = Rebalance()
        assert self.command(work.run) is None
        return work.moves

    @contextmanager
    def after_transfers(self, then):
        """Call `then` with the target of each transfer of a command."""
        shipped = Session.transfer

        def transfer(session, role, to, **options):
            outcome = shipped(session, role, to, **options)
            if current().name.startswith("command"):
                then(to)
            return outcome

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Session, "transfer", transfer)
            yield


def play(story, shape="3"):
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        fleet = Fleet(story, folder, shape)
        try:
            fleet.run()
        except Exception as error:
            error.add_note("\n".join(fleet.environment.lines[-150:]))
            raise


def names(count, seed=0):
    rng = Random(seed)
    return [f"{rng.getrandbits(32):x}" for _ in range(count)]


@pytest.mark.parametrize(
    ("shape", "nodes", "gap_s"), [("3", NODES, 0.0), ("3", NODES, 0.3), ("5", ("n0", "n3", "n4"), 0.3)]
)
def test_the_nine_services_of_a_dead_node_go_to_both_survivors(shape, nodes, gap_s):
    def story(fleet):
        fleet.add(names(9, gap_s), nodes, gap_s)
        fleet.wait(0 if shape == "3" else 10)
        died_s = fleet.net.now_s
        fleet.crash("n0")
        fleet.wait(LEASE_S + 1)
        assert fleet.load() == [4, 5]
        assert max(fleet.steps_back_s) < died_s

    play(story, shape)


def test_spreading_adds_no_idle_queries_and_no_failover_time(monkeypatch):
    found = []

    def story(fleet):
        fleet.add(names(4))
        before = fleet.questions
        fleet.wait(32)  # less than any standby waits between two renewals, but enough for several counts
        questions = fleet.questions - before
        died_s = fleet.net.now_s
        fleet.crash("n0")
        fleet.wait(LEASE_S + 1)
        found.append((fleet.load(), questions, fleet.starts_after(died_s)[-1].at - died_s))

    play(story)
    monkeypatch.setattr(StandbyBalancer, "should_step_back", lambda *_: False)
    play(story)
    (load, questions, outage_s), (plain_load, plain_questions, plain_outage_s) = found
    assert (load, plain_load) == ([2, 2], [4])
    assert questions <= plain_questions
    assert outage_s <= plain_outage_s + 0.1


def test_a_drain_spreads_the_services_too():
    def story(fleet):
        fleet.add(names(4))
        assert fleet.command(Drain("n0", "", force=False).run) is None
        assert Counter(fleet.holders().values()) == {"n1": 2, "n2": 2}

    play(story)


def test_locks_keep_their_queue_order_alongside_services():
    def story(fleet):
        fleet.add(names(3), ["n1"])
        fleet.add(["first", "second"], wait_for_s=1e4)
        fleet.crash("n0")
        fleet.wait(LEASE_S + 1)
        assert Counter(fleet.holders().values()) == {"n1": 5}

    play(story)


def test_a_service_moves_to_its_preferred_node_only_on_failover_or_on_request():
    def story(fleet):
        fleet.homes = dict.fromkeys("abcd", "n2")
        fleet.add(["a"], ["n0", "n1", "n2"])
        fleet.add(["b"], ["n1", "n2"])
        fleet.add(["c", "d"], ["n2"])
        fleet.crash("n0")
        fleet.wait(30)
        assert fleet.holders() == fleet.homes | {"b": "n1"}
        assert fleet.rebalance() == [("b", "n1", "n2", True)]
        assert fleet.holders() == fleet.homes

    play(story)


def test_standbys_of_unmoved_services_are_in_order_when_a_rebalance_ends(monkeypatch):
    monkeypatch.setattr(spread, "_LOCAL_RECOMPUTE_S", inf)

    def story(fleet):
        fleet.homes = {"a": "n0", "b": "n0", "c": "n2", "d": "n2"}
        fleet.add(["c", "d"], ["n1", "n2"])
        fleet.add(["a", "b"])
        fleet.wait(80)  # the pause between two counts has grown to a minute
        assert len(fleet.rebalance()) == 2
        fleet.crash("n0")
        fleet.wait(LEASE_S + 1)
        assert fleet.holders() == {"a": "n1", "b": "n1", "c": "n2", "d": "n2"}

    play(story)


def test_rebalance_makes_the_moves_of_its_dry_run_one_at_a_time_and_then_none():
    def story(fleet):
        fleet.add(names(9))
        began_s = fleet.net.now_s
        dry = Rebalance()
        fleet.command(lambda retry_loop: retry_loop.until(dry.preview))
        assert (dry.load, fleet.load()) == (dict.fromkeys(NODES, 3), [9])
        assert fleet.rebalance() == dry.moves
        assert fleet.load() == [3, 3, 3]
        assert not fleet.rebalance()
        assert_in_turn(fleet, began_s, 6)
        fleet.crash("n0")
        fleet.wait(LEASE_S + 1)
        assert fleet.load() == [4, 5]

    play(story)


def assert_in_turn(fleet, began_s, moves):
    starts_s = [event.at for event in fleet.starts_after(began_s)]
    ends_s = [event.at for event in fleet.events if event.kind == "end"]
    assert len(starts_s) == len(ends_s) == moves
    assert all(end_s - start_s >= 5 for start_s, end_s in zip(starts_s, ends_s[1:], strict=False))


def raising(error):
    def then(_):
        raise error

    return then


def test_an_interrupted_rebalance_finishes_its_move_and_the_next_one_waits_for_that():
    def story(fleet):
        fleet.add(names(3))
        began_s = fleet.net.now_s
        with fleet.after_transfers(raising(PolityError("interrupted"))):
            assert fleet.command(Rebalance().run)
        assert len(fleet.rebalance()) == 1
        assert_in_turn(fleet, began_s, 2)

    play(story)


def test_a_transfer_whose_answer_is_lost_is_awaited_like_any_other():
    def story(fleet):
        fleet.add(names(3))
        began_s = fleet.net.now_s
        with fleet.after_transfers(raising(OutcomeUnknown("no answer"))):
            assert len(fleet.rebalance()) == 2
        assert_in_turn(fleet, began_s, 2)

    play(story)


def test_a_service_outlives_the_death_of_its_target_and_of_the_command():
    def story(fleet):
        def both_die(target):
            fleet.crash(target)
            raise PolityError("killed")

        fleet.add(["a", "b"], ["n0", "n2"])
        with fleet.after_transfers(both_die):
            assert fleet.command(Rebalance().run)
        fleet.wait(3 * LEASE_S)
        assert fleet.holders() == {"a": "n0", "b": "n0"}
        assert len(spans(fleet.events)) == 3

    play(story)


def test_no_service_is_moved_to_a_standby_that_no_longer_answers():
    def story(fleet):
        fleet.add(["a", "b"], ["n0", "n2"], repeats=0)
        fleet.wait(5)
        began_s = fleet.net.now_s
        for call in fleet.calls:
            if call.plan.node == "n2":
                call.process.threads.clear()  # the agent keeps reporting the run
                call.kill()
        assert "confirms that it can take over" in str(fleet.command(Rebalance().run, limit_s=10.0))
        assert not [event for event in fleet.events if event.at > began_s]

    play(story)


def test_a_service_that_fails_on_its_target_returns_and_nothing_more_moves():
    def story(fleet):
        fleet.add(names(4), ["n0"])
        fleet.add(names(4), ["n2"], seconds=1.0)
        began_s = fleet.net.now_s
        error = fleet.command(Rebalance().run)
        assert isinstance(error, StillWorking)
        assert "did not come up on n2" in str(error)
        assert "is up again on n0" in str(error)
        assert [event.node for event in fleet.starts_after(began_s)] == ["n2", "n0"]

    play(story)
