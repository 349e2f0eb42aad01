"""Which services `polity rebalance` may move, and where to."""

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import LEASED, PAUSED, PINNED, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire.report import LONGEST_START_S, NodeReport, Phase, WorkReport
from polity_cli.monitoring.view import queues
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import layout
from polity_cli.services.maintenance.balance import SeatOptions
from polity_cli.system.clock import Deadline


class World:
    """web is up on n1, and n2 and n3 stand by."""

    def __init__(self):
        self.tenures = {
            "web": Tenure(1, "n1", LEASED),
            lock_of("web"): Tenure(1, "n1", LEASED),
            RoleUse(Kind.SERVICE).name("web"): Tenure(0, None, b"", slot="1"),
        }
        self.status = dict.fromkeys(("n1", "n2", "n3"), "alive")
        self.priorities = {"n2": 0, "n3": 0}
        self.work = {node: WorkReport("web", phase=Phase.STANDBY) for node in self.priorities}
        self.work["n1"] = WorkReport("web", phase=Phase.UP, phase_s=60.0, seat="web", term=1)
        self.nodes = dict.fromkeys(self.status, NodeReport())
        self.jobs = dict.fromkeys(self.status, WorkReport("dump", with_service="web"))
        self.missed_by_voter = [(), (), ()]
        """The nodes whose places each voter lacks. The first voter is that of this node."""

    def report(self, *nodes, **fields):
        for node in nodes:
            self.work[node] = self.work[node]._replace(**fields)

    def hold(self, name, holder, claim=b"claim"):
        self.tenures[name] = Tenure(3, holder, claim)

    def look(self, settled=()):
        places = tuple(Place(node, priority, 2, 0) for node, priority in self.priorities.items())
        reports = {
            node: self.nodes[node]._replace(work=(work, self.jobs[node])) for node, work in self.work.items()
        }
        known = [tuple(it for it in places if it.node not in missed) for missed in self.missed_by_voter]
        view = View(self.tenures, self.status, reports, {"web": known[0]})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(queues, "merged_places", lambda *_: sorted(set().union(*known)))
            return layout.Layout(queues.with_missed_places(None, view, ["web"], Deadline(1)), settled)


def options(*standbys, preferred_node=None):
    return {"web": SeatOptions(frozenset(["n1"]), frozenset(standbys), preferred_node)}


STUCK = {
    "it is pinned": lambda world: world.hold(lock_of("web"), "n1", PINNED),
    "that node is down": lambda world: world.status.update(n1="failed"),
    "that node is drained": lambda world: world.hold(mark_of("n1"), "n1"),
    "it is blocked": lambda world: world.report("n3", phase=Phase.BLOCKED, why="busy"),
    "it is blocked ": lambda world: world.hold(lock_of("web"), "gone"),
    "its job dump is running": lambda world: world.hold("dump", "n1", LEASED),
    "that node holds the role, but is not running the service": lambda world: world.hold("web", "n1"),
    "it is not up": lambda world: world.report("n1", phase=Phase.STARTING, phase_s=LONGEST_START_S),
    "it is not up ": lambda world: world.report("n1", phase=Phase.ENDED),
}
UNABLE = {
    "it is down": lambda world: world.status.update(n2="failed"),
    "it is not a member of the Serf cluster": lambda world: world.status.pop("n2"),
    "it is drained": lambda world: world.hold(mark_of("n2"), "n2"),
    "it is not eligible, because its last start failed": lambda world: world.report("n2", failure="exit 1"),
    "it is not eligible, because full": lambda world: world.nodes.update(n2=NodeReport(write_error="full")),
    "it does not have the job dump": lambda world: world.jobs.update(n2=WorkReport("other")),
    "it is not a standby": lambda world: world.priorities.pop("n2"),
    "it is not a standby ": lambda world: world.report("n2", phase=Phase.ENDED),
}


def test_a_service_that_is_up_may_move_to_each_standby_but_only_once():
    found = World().look()
    assert (found.options, found.notes, found.starting) == (options("n2", "n3"), {}, [])
    assert dict(found.load) == {"n1": 1, "n2": 0, "n3": 0}
    found = World().look(settled=["web"])
    assert (found.options, found.staying) == ({}, {"n1": 1})


def test_a_standby_counts_if_any_voter_knows_its_queue_entry():
    world = World()
    world.missed_by_voter = [("n2", "n3"), ("n2",), ("n3",)]
    assert world.look().options == options("n2", "n3")


@pytest.mark.parametrize("why", STUCK)
def test_a_service_that_must_not_move_still_counts_towards_the_load_of_its_node(why):
    STUCK[why](world := World())
    found = world.look()
    assert (found.options, found.staying) == ({}, {"n1": 1})
    assert found.notes["web"].startswith(f"stays on n1: {why.strip()}")


def test_a_paused_service_adds_to_the_load_of_no_node():
    (world := World()).hold("web", PAUSED)
    found = world.look()
    assert (found.options, found.load, found.notes) == ({}, {}, {"web": "is paused"})


@pytest.mark.parametrize("why", UNABLE)
def test_an_ineligible_preferred_node_is_not_a_target(why):
    (world := World()).report("n1", "n3", prefer="n2")
    assert world.look().options == options("n2", "n3", preferred_node="n2")
    UNABLE[why](world)
    found = world.look()
    assert found.options == options("n3")
    assert found.notes["web"].startswith(f"cannot move to its preferred node n2: {why.strip()}")


def test_conflicting_preferred_nodes_are_ignored():
    (world := World()).report("n1", prefer="n2")
    world.report("n3", prefer="n3")
    found = world.look()
    assert found.options == options("n2", "n3")
    assert "disagree on --prefer (n2, n3)" in found.notes["web"]


def test_a_service_moves_to_a_worse_priority_only_on_its_preferred_node():
    (world := World()).priorities.update(n2=2, n3=1)
    assert "higher `priority`" in world.look().notes["web"]
    world.report("n1", priority=1)
    assert world.look().options == options("n3")
    world.report("n3", prefer="n2")
    assert world.look().options == options("n2", "n3", preferred_node="n2")


@pytest.mark.parametrize("phase", [Phase.STANDBY, Phase.STARTING, Phase.UP])
def test_a_service_that_has_just_moved_is_awaited(phase):
    (world := World()).report("n1", phase=phase, phase_s=1.0, term=0 if phase == Phase.STANDBY else 1)
    assert world.look().starting == ["web"]


def test_a_standby_with_a_lower_max_gets_no_seat():
    (world := World()).hold("web#2", "n2", LEASED)
    world.report("n2", phase=Phase.UP, phase_s=60.0, seat="web#2", term=3, seats=2)
    assert not world.look().options["web"].standbys
    world.report("n3", seats=2)
    assert world.look().options["web"].standbys == {"n3"}
