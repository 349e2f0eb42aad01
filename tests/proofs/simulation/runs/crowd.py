"""A simulated service with a long queue of standbys."""

from collections import Counter

from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.consensus import messages as m
from polity_cli.core.voter.schema import ledger_path
from polity_cli.core.wire import codec
from tests.proofs.checkers.runs import check_runs
from tests.proofs.simulation.runs.machines import NodeLedger
from tests.proofs.simulation.runs.plan import Schedule
from tests.proofs.simulation.runs.schedule import Simulation
from tests.proofs.simulation.runs.takeover_bugs import service
from tests.proofs.simulator.faults import Route, Way
from tests.proofs.simulator.voter_lists import THREE, enter, first_voter_list, voter_id

VOTERS = ("n0", "n1", "n2")
QUEUED_S = 10.0
"""By then all waiters have their places."""
LEASE_S = 5


class Crowd(Simulation):
    """w0 holds a service, and w1, w2, ... stand by in this order. `log` has time, node and kind of work."""

    def __init__(self, waiters, incidents, folder, span_s, **options):
        names = [f"w{number}" for number in range(waiters + 1)]
        runs = self.plan_runs(names, options)
        super().__init__(Schedule(0, "3", tuple(runs), tuple(incidents), False, has_direct_way=True), folder)
        self.span_s, self.log, self.longest_reply, self.is_lost = span_s, [], 0, lambda message: False
        environment, net = self.environment, self.environment.net
        for number, node in enumerate(names, len(VOTERS)):
            path = ledger_path(folder, DEFAULT_NAMESPACE, node)
            environment.ledgers[path] = NodeLedger.create(path, node, voter_id(number))
            enter(environment.ledgers[path], first_voter_list(THREE))
            net.add(node, environment.ledgers[path])
        environment.nodes += tuple(names)
        members = net.members
        net.members = lambda: tuple(node._replace(votes=node.name in VOTERS) for node in members())
        net.voters = lambda: VOTERS
        net.broadcast = self._broadcast

    def plan_runs(self, names, options):
        runs = [
            service(1 + n / 5, node, LEASE_S, **{"seconds": 999.0, "obeys_s": 0.0, **options})
            for n, node in enumerate(names)
        ]
        runs[0] = runs[0]._replace(seconds=999.0)
        return runs

    def count(self, from_s, until_s, nodes=None):
        return Counter(
            what for at_s, node, what in self.log if from_s <= at_s < until_s and node in (nodes or [node])
        )

    def starts(self):
        return [(event.node, event.at) for event in self.events if event.kind == "start"]

    def note(self, node, what):
        self.log.append((self.environment.net.now_s, node, what))

    def _broadcast(self, caller, way, number, data, only=()):
        for node in self.environment.nodes if way is Way.NEWS else VOTERS:
            if not only or node in only:
                self.environment.net.post(way, caller, number, caller.home, node, data)

    def _set_faults(self, *faults):
        self.environment.net.faults = (self._observe, self._cut, *faults)

    def _observe(self, parcel, chance):
        if parcel.way is Way.ANSWER and self.environment.net.now_s > QUEUED_S:
            self.longest_reply = max(self.longest_reply, len(parcel.data))
        if parcel.way is not Way.ASK:
            return (parcel,)
        message = codec.decode_message(parcel.data)
        if parcel.target == "n0":
            self.note(parcel.source, "by Serf" if parcel.route is Route.SERF else _kind(message))
        return () if self.is_lost(message) else (parcel,)

    def _finish(self):
        check_runs(self.events)


def _kind(message):
    if isinstance(message, m.QueueQuery):
        return "hint"
    return "place" if isinstance(message, m.Renew) and message.role < " " else "quorum"
