"""Checks the agent's routing (`core/transport/exchange/routing.py`) with slow, hung and unreachable voters.

A wrong route breaks no safety property, because any message may get lost. It costs time and messages:

    RT1   a request reaches exactly the nodes that it lists, or else all voters
    RT2   simultaneous candidates without direct connections rarely all get their own vote first
    RT3   the local voter is asked once another voter has answered
    RT4   a process learns that no more answers will come, and only after the last one
    RT5   an election falls back to Serf within a second if the direct connections drop all packets
    RT6   a voter that is only slow causes no Serf query
    RT7   a hung voter gets every vote, but few reads and heartbeats
    RT8   a request to a node that has been unreachable for seconds fails at once, and is still sent
    RT9   status requests cannot crowd out heartbeats
    RT10  a process learns that its heartbeat was lost, or that the local voter hangs
"""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.transport.agent_link import NOTICE
from polity_cli.core.transport.exchange import silence
from polity_cli.core.transport.exchange.peer_port import _MAX_UNANSWERED
from polity_cli.core.transport.questions import question
from polity_cli.core.wire import codec
from polity_cli.core.wire.fields import pack
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.faults import Cut, Only, Route, Slow, Way
from tests.proofs.simulator.network import Observer
from tests.proofs.simulator.ports import SimPort
from tests.proofs.simulator.three_voters import network, operation, run
from tests.proofs.simulator.voter_lists import POLITY, ROLE

SEEDS = range(5)
VOTERS = ("n0", "n1", "n2")
READ = codec.encode(m.Read(b"attempt1", POLITY, 1, ROLE))
VOTE = codec.encode(m.Prepare(b"attempt1", POLITY, 1, ROLE, Ballot(1, b"proposer")))
HEARTBEAT = codec.encode(m.Beat(b"attempt1", POLITY, 1, ()))
STATUS = question("report", {})


class Site(Observer):
    """Three voters with agents. `sent` and `handled` list the requests between them."""

    def __init__(self, seed):
        self.seed = seed
        self.sent, self.handled = [], []
        self.net, self.voter_list = network(seed=seed, observer=self)
        self.net.agent_type = TimedAgent
        for node in VOTERS:
            self.net.start_agent(node)
        self.set_faults()

    def set_faults(self, *faults):
        """Apply these faults to the direct connections."""
        self.net.faults = (Only(Way.ASK, self._record), *(Only(Route.DIRECT, fault) for fault in faults))

    def _record(self, parcel, chance):
        self.sent.append(parcel)
        return (parcel,)

    def arrived(self, parcel, reply):
        self.handled.append(parcel)

    def ask(self, message, *nodes, home="n0", wait_s=0.05):
        """Send request 1 of a new process. Returns what its agent sends back within `wait_s`."""
        port = SimPort(self.net, home)
        port.network()
        port.link.ask(message, list(nodes))
        self.net.run(self.net.now_s + wait_s)
        return list(port.link.inbox)

    def block(self, seconds):
        """Drop all direct messages between nodes, and give each agent at least this long to notice."""
        self.set_faults(Cut({"n0"}, {"n1", "n2"}), Cut({"n1"}, {"n2"}))
        for node in VOTERS:
            self.ask(READ, home=node, wait_s=0)
        self.net.run(self.net.now_s + seconds)

    def elects_within(self, timeout_s):
        return run(self.net, self.voter_list, Purpose.ELECT, timeout_s=timeout_s).verdict is Verdict.WON

    def count(self, message):
        return sum(parcel.data == message for parcel in self.sent)


def _require(is_true, violation):
    if not is_true:
        raise Violation(violation)


def _answered(inbox):
    return [node for number, node, answer in inbox if number != NOTICE and answer]


def healthy_voters(site):
    for nodes in ((), ("n0",), ("n1",), ("n0", "n2")):
        answered = sorted(_answered(site.ask(READ, *nodes)))
        _require(answered == list(nodes or VOTERS), f"RT1: {answered} answer a request to {nodes or 'all'}")


def simultaneous_candidates(site):
    """Serf's latencies alone give each candidate its own vote in one election of 27."""
    splits = sum(_all_vote_for_themselves(Site(10 * site.seed + it)) for it in range(10))
    _require(splits < 5, f"RT2: every candidate got its own vote first in {splits} of 10 elections")


def _all_vote_for_themselves(site):
    site.block(0.3)
    for seed, node in enumerate(VOTERS):
        candidate = operation(site.net, site.voter_list, node, node, seed=seed)
        if site.seed % 2:  # a process that knows the voters lists them
            candidate.network.addressing.choose_nodes = lambda members: set(VOTERS)
        candidate.begin(local=m.Register())
    site.net.run(site.net.now_s + 0.1)
    stands = [parcel for parcel in site.handled if codec.is_kind(parcel.data, m.Stand)]
    return all(next(it.source for it in stands if it.target == node) == node for node in VOTERS)


def healed_partition(site):
    site.block(0.3)
    site.set_faults()
    answered = _answered(site.ask(READ))
    _require("n0" in answered[1:], f"RT3: the answers come from {answered}")


def stopped_agents(site):
    finished = (NOTICE, "", pack([1]))
    for node in ("n2", "n1"):
        site.net.stop_agent(node)
        site.net.run(site.net.now_s + 1.0)
        inbox = site.ask(READ)
        _require(inbox[-1] == finished and finished not in inbox[:-1], f"RT4: the agent sends {inbox}")


def new_firewall(site):
    site.set_faults(Cut({"n0"}, {"n1", "n2"}))
    _require(site.elects_within(1.0), "RT5: the election waits for the direct connections")


def slow_voters(site):
    site.set_faults(Slow("n1", 0.8), Slow("n2", 0.8))
    _require(site.elects_within(15.0), "RT6: the election fails")
    _require(all(parcel.route is Route.DIRECT for parcel in site.sent), "RT6: the election uses Serf")


def hung_voter(site):
    site.net.pause("n1")
    site.ask(READ, "n1")
    site.ask(HEARTBEAT, "n1", wait_s=silence.HUNG_S + 0.1)
    for message in 10 * (READ, HEARTBEAT, VOTE):
        site.ask(message, "n1", wait_s=0.01)
    counts = [site.count(message) for message in (READ, HEARTBEAT, VOTE)]
    _require(counts == [2, 2, 10], f"RT7: the hung voter gets {counts} reads, heartbeats and votes")


def lasting_firewall(site):
    site.block(2.5)
    _require((1, "n1", None) in site.ask(VOTE, "n1", wait_s=0), "RT8: the process has to wait")
    _require(site.count(VOTE) == 1, "RT8: the request is not sent")


def many_status_requests(site):
    site.net.pause("n1")
    for message in (*[STATUS] * _MAX_UNANSWERED, HEARTBEAT):
        site.ask(message, "n1", wait_s=0.01)
    _require(site.count(STATUS) < _MAX_UNANSWERED, "RT9: status requests fill the peer's window")
    _require(site.count(HEARTBEAT) == 1, "RT9: the heartbeat is not sent")


def missing_replies(site):
    site.set_faults(Cut({"n0"}, {"n1"}), Slow("n0", 60.0))
    _require((NOTICE, "n1", None) in site.ask(HEARTBEAT, "n1"), "RT10: the lost heartbeat is not reported")
    inbox = site.ask(READ, "n0", wait_s=silence.HUNG_S + 0.1)
    _require((NOTICE, "n0", None) in inbox, "RT10: the hung local voter is not reported")


SCENARIOS = {
    "RT1": healthy_voters,
    "RT2": simultaneous_candidates,
    "RT3": healed_partition,
    "RT4": stopped_agents,
    "RT5": new_firewall,
    "RT6": slow_voters,
    "RT7": hung_voter,
    "RT8": lasting_firewall,
    "RT9": many_status_requests,
    "RT10": missing_replies,
}


def simulate(claim):
    """Run the scenario for a property with each seed. Raises Violation."""
    for seed in SEEDS:
        SCENARIOS[claim](Site(seed))
