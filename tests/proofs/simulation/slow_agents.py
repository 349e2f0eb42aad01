"""Commands with slow agents, slow voters or no direct connections, with the shipped transport and router.

n1 to n5 vote, and n6 holds the role. A large cluster has eleven live nodes or more.

    SA1  in a large cluster, slow agents and slow voters cause no Serf query
    SA2  a command whose agent hangs uses Serf after a third of its time, or 10 seconds, and succeeds
    SA3  a probe bypasses a hung agent in time, so a holder that answers it keeps its role
    SA4  holders, standbys, small clusters and commands without an agent wait for a second at most
    SA5  a command does not wait for an agent that has reported the voters unreachable
    SA6  a take-over sends no more Serf queries with agents behind a firewall than without agents
    SA7  a take-over that times out blames the voters only if they are silent
    SA8  a roll call hears a voter that Serf shows as leaving
    SA9  a probe that Serf has no room for proves nothing, and the take-over continues once there is room
    SA10 a take-over takes about as long with a late agent as with a hung one
    SA11 a block waits for its agent only for a share of its own time limit
    SA12 an error names the agent if, and only if, that has delayed the command
"""

import random
import tempfile
from functools import partial
from math import inf
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.connections import HolderTerms
from polity_cli.core.client.session import SessionOptions
from polity_cli.core.client.silent_voter import explain_missing_votes
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.election import take_over
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.operations.holder_notes import holder_note
from polity_cli.core.operations.holder_probe import probe_holder
from polity_cli.core.operations.voter_list import roll_call
from polity_cli.core.transport.direct import AGENT_WAIT_LIMIT_S
from polity_cli.core.voter import handler
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import BlockSpec, CommandSpec, RunSpec
from polity_cli.roles.run.waiting.seats import Seats
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.take_over import ROLE, ProcessPort, ProcessStop, TakeOverRace
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.dialer import GivenLedger
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.faults import Only, Route, Slow, Way
from tests.proofs.simulator.network import SimNet
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

VOTERS = node_names(5)
HOLDER = "n6"
SPARES = node_names(12)[6:]
SPARE = SPARES[0]


class _StallingAgent(TimedAgent):
    """Reads no request of a local process before `stalled_until_s`, or reads each one `late_s()` late."""

    stalled_until_s = 0.0
    late_s = None

    def __init__(self, net, node):
        super().__init__(net, node)
        self.voters = lambda: VOTERS

    def request(self, caller, *request):
        if self.late_s is not None:
            at_s = self.net.now_s + self.late_s()
            self.net.at(at_s, super().request, caller, *request)
            self.net.at(at_s, caller.on_arrival)
        elif self.net.now_s >= self.stalled_until_s:
            super().request(caller, *request)
        else:
            self.net.at(self.stalled_until_s, self.request, caller, *request)
            self.net.at(self.stalled_until_s, caller.on_arrival)


class _Cluster(SessionCluster):
    """Keeps the two routes apart, and gives only the voters their tag."""

    agent_type = _StallingAgent
    post = SimNet.post
    _answer_that_fits = staticmethod(handler.answer)

    def members(self):
        return tuple(node._replace(votes=node.name in VOTERS) for node in super().members())


class _Port(ProcessPort):
    def __init__(self, site, home):
        super().__init__(site.cluster, home)
        self.site = site

    def on_arrival(self):
        if self.waiting is not None:
            self.waiting.wake()

    def has_room(self):
        return self.site.has_room()

    def ask(self, message, *, again, only=()):
        self.site.queries_s.append(self.site.now_s)
        super().ask(message, again=again, only=only)


class Site(TakeOverRace):
    """A cluster with an agent on each node. `queries_s` are the times of the latest `run`'s Serf queries."""

    def __init__(self, nodes=12, *, patch, folder, seed):
        super().__init__(_Cluster(nodes, patch, folder), random.Random(seed))
        self.patch = patch
        self.has_room = lambda: True
        self.cluster.chance.seed(seed)
        self.voter_list = self.cluster.enter(self.cluster.record_of(VOTERS, rule=MAJORITY))
        for node in node_names(nodes):
            self.cluster.start_agent(node)
        patch.setattr(Client.dialer, "network", self._network)
        assert self.run([HOLDER], elect) == [Verdict.WON]
        self.cluster.sleep(60)

    def _network(self, settings, serf, agent):
        network = _Port(self, serf.node).reconnecting_network()
        network._wait_limit_s = AGENT_WAIT_LIMIT_S
        return network

    @property
    def now_s(self):
        return self.cluster.now_s - self.started_s

    def stall(self, nodes, seconds=inf):
        for node in nodes:
            self.cluster.agent(node).stalled_until_s = self.cluster.now_s + seconds

    def close_port(self):
        def firewall(parcel, chance):
            return (parcel,) if parcel.source == parcel.target else ()

        self.cluster.faults = [Only(Route.DIRECT, firewall)]

    def kill_holder(self):
        self.cluster.crash(HOLDER)
        self.cluster.sleep(10)

    def become_another_user(self):
        self.patch.setattr(Client.dialer, "ledger", lambda *_, **__: GivenLedger(lambda: None))

    def run(self, nodes, command, *, waits_for_agent=True, reads_start_times=False):
        """Run a function of a session on these nodes. Returns the results of those that do not time out."""

        def program(session):
            results.append(command(session))

        results, self.queries_s, self.started_s = [], [], self.cluster.now_s
        options = SessionOptions(waits_for_agent=waits_for_agent, reads_start_times=reads_start_times)
        self.run_together(*((node, self.rng.uniform(0, 0.05), program) for node in nodes), options=options)
        return results

    def check_queries(self, code, most):
        require(len(self.queries_s) <= most, f"{code}: the commands sent {len(self.queries_s)} Serf queries")

    def check_first_query(self, code, expected_s):
        first_s = min(self.queries_s, default=inf)
        require(abs(first_s - expected_s) < 0.3, f"{code}: Serf was used after {first_s:.1f} s")


def require(is_true, violation):
    if not is_true:
        raise Violation(violation)


def check_one_winner(code, verdicts, nodes):
    counts = verdicts.count(Verdict.WON), verdicts.count(Verdict.LOST)
    require(counts == (1, len(nodes) - 1), f"{code}: the verdicts are {verdicts}")


def elect(session, role=ROLE, timeout_s=30, **request):
    return elect_role(session, role, deadline=Deadline(timeout_s), takes_over=True, **request).verdict


def all_agents_are_slow(make):
    site = make()
    for role in ("with a ledger", "without a ledger"):
        site.stall(VOTERS + SPARES, site.rng.uniform(4, 9))
        verdicts = site.run(VOTERS + SPARES, partial(elect, role=role))
        check_one_winner("SA1", verdicts, VOTERS + SPARES)
        site.check_queries("SA1", 0)
        site.become_another_user()


def the_voters_are_slow_too(make):
    site = make()
    site.cluster.faults = [Only(Way.ANSWER, Slow(node, site.rng.uniform(2, 4))) for node in VOTERS]
    site.stall(SPARES, 9)
    leases = site.run(SPARES, lambda session: session.leases.latest(ROLE, deadline=Deadline(30)))
    require(len(leases) == len(SPARES), "SA1: a command has timed out")
    site.check_queries("SA1", 0)


def _read_queue_as_waiter(session):
    seats = Seats(session, RunSpec(ROLE, CommandSpec(("true",)), wait=True))
    seats.update(session, None, 15)
    return seats.queue


def _list_roles(session):
    return session.list_holders(Deadline(15))


def agents_are_slow_during_reads(make):
    site = make()
    for read in (_list_roles, _read_queue_as_waiter):
        site.stall(SPARES, 4.5)
        require(sum(map(bool, site.run(SPARES, read))) == len(SPARES), "SA1: a read has failed")
        site.check_queries("SA1", 0)


def agents_hang_during_reads(make):
    site = make()
    site.stall(SPARES)
    for node, read in zip(SPARES, (_list_roles, _read_queue_as_waiter), strict=False):
        require(any(site.run([node], read)), "SA2: the read has failed")
        site.check_first_query("SA2", 5)


def a_loser_describes_the_holder(make):
    def command(session):
        tenure = session.tenure_of(ROLE)
        site.queries_s.clear()
        return holder_note(session, ROLE, tenure)

    site = make()
    require(
        "since" in site.run([SPARE], command, reads_start_times=True)[0], "SA1: the start time is missing"
    )
    site.stall([SPARE], 9)
    site.run([SPARE], command, reads_start_times=True)
    site.check_queries("SA1", 0)


def a_short_request_comes_first(make):
    def command(session):
        session.query(ROLE, deadline=Deadline(2))
        return elect(session)

    site = make()
    site.stall([SPARE], 6)
    require(site.run([SPARE], command) == [Verdict.LOST], "SA1: the command has failed")
    site.check_queries("SA1", 1)


def an_agent_hangs(make):
    site = make(11)
    site.stall(["n1"])
    for timeout_s, wait_s in ((2, 1), (15, 5), (30, 10), (600, 10)):
        command = partial(elect, role=f"role{timeout_s}", timeout_s=timeout_s, checks_eligibility=False)
        check_one_winner("SA2", site.run(["n1"], command), ["n1"])
        site.check_first_query("SA2", wait_s)
        require(site.now_s < wait_s + 3, f"SA2: the election took {site.now_s:.1f} s")


def all_agents_hang_and_the_holder_is_dead(make):
    site = make()
    site.kill_holder()
    site.stall(SPARES)
    check_one_winner("SA2", site.run(SPARES, elect), SPARES)


def an_agent_hangs_just_before_a_probe(make):
    """Serf shows the holder as failed, but it still answers."""

    def stall_and_probe(*arguments):
        site.stall([SPARE])
        return probe_holder(*arguments)

    site = make()
    site.cluster.status[HOLDER] = "failed"
    site.patch.setattr(Client.dialer, "ask_agents", lambda *_: iter(()))
    site.patch.setattr(take_over, "probe_holder", stall_and_probe)
    require(site.run([SPARE], elect) == [Verdict.LOST], "SA3: a holder that answers was replaced")


def a_late_agent_answers_earlier_requests_during_a_probe(make):
    site = make()
    site.cluster.stop_agent(HOLDER)
    site.cluster.status[HOLDER] = "failed"
    for late_s in (0.6, 0.9, 1.2, 1.5, 2, 2.5, 3, 4):
        site.cluster.agent(SPARE).late_s = lambda late_s=late_s: late_s
        require(site.run([SPARE], elect) == [Verdict.LOST], "SA3: a holder that answers was replaced")


def probes_have_a_long_timeout(make):
    site = make()
    site.stall([SPARE])
    for probe in (
        lambda session: session.members() and session.leases.ended(ROLE, HOLDER, deadline=Deadline(30)),
        lambda session: roll_call(session, Deadline(30)),
    ):
        site.run([SPARE], probe)
        site.check_first_query("SA3", 1)


def others_do_not_wait(make):
    def confirm(_):
        holding, options = HolderTerms(HOLDER, site.voter_list, 1), SessionOptions(waits_for_agent=True)
        session = site.cluster.session(HOLDER, ProcessStop(), holding=holding, options=options)
        session.tenure_of(ROLE)

    site = make()
    site.stall([HOLDER, SPARE])
    site.run([HOLDER], confirm)
    site.check_first_query("SA4", 0.25)

    site.run([SPARE], elect, waits_for_agent=False)
    site.check_first_query("SA4", 1)

    site.cluster.stop_agent("n8")
    site.run(["n8"], elect)
    site.check_first_query("SA4", 0)

    site.cluster.kill("n11", "n12")
    site.run([SPARE], elect)
    site.check_first_query("SA4", 1)


def the_port_is_closed(make):
    site = make()
    site.close_port()
    site.run([SPARE], elect)
    site.check_first_query("SA5", 0.1)
    site.run(["n8"], lambda session: session.leases.running(Deadline(30)))
    site.check_first_query("SA5", 2)  # TCP gets this long for a message about many roles


def agents_stall_while_candidates_wait_for_their_turns(make):
    site = make()
    site.kill_holder()
    site.become_another_user()
    site.cluster.at(site.cluster.now_s + 1, site.stall, SPARES, 3)
    check_one_winner("SA1", site.run(SPARES, elect), SPARES)
    require(min(site.queries_s) > 5, "SA1: a candidate has queried Serf before its turn")


def another_user_takes_over_behind_a_firewall(make):
    site = make(7)
    site.run([HOLDER], partial(elect, role="second"))
    site.kill_holder()
    site.become_another_user()
    site.cluster.stop_agent("n1")
    check_one_winner("SA6", site.run(["n1"], elect), ["n1"])
    without_agent = len(site.queries_s)
    site.close_port()
    check_one_winner("SA6", site.run(["n2"], partial(elect, role="second")), ["n2"])
    site.check_queries("SA6", without_agent)


def _error_of_take_over(role, timeout_s, session):
    try:
        error = run_election(session, ElectionRequest(role), Deadline(timeout_s), TakeOver(session)).error
    except (NoQuorum, OutcomeUnknown) as raised:
        error = raised
    return f"{error}; {error.hint}" if error else ""


def the_time_runs_out_at_each_step(make):
    site = make(7)
    timeouts_s = {f"role{tenths}": tenths / 10 for tenths in range(45, 100, 2)}
    site.run([HOLDER], lambda session: [session.elect(role) for role in timeouts_s])
    site.kill_holder()
    site.cluster.stop_agent(SPARE)
    site.cluster.faults = [Slow(node, 0.2) for node in VOTERS]
    for role, timeout_s in timeouts_s.items():
        (error,) = site.run([SPARE], partial(_error_of_take_over, role, timeout_s))
        require(not error or ("--timeout" in error and "no answer" not in error), f"SA7: {error}")
    require(not error, f"SA7: even the longest timeout is too short: {error}")


def the_voters_fall_silent_during_a_take_over(make):
    site = make(7)
    site.kill_holder()
    for node in VOTERS[:3]:
        site.cluster.at(site.cluster.now_s + 2, site.cluster.pause, node)
    (error,) = site.run([SPARE], partial(_error_of_take_over, ROLE, 30))
    require("no answer from n1, n2, n3" in error, f"SA7: {error}")


def serf_shows_a_running_voter_as_leaving(make):
    site = make(7)
    site.cluster.status["n1"] = "leaving"
    site.cluster.faults = [Slow("n1", 0.1)]
    for route in ("directly", "through Serf"):
        (status,) = site.run(["n2"], partial(answering_voters, deadline=Deadline(15)))
        require("n1" in dict(status.present), f"SA8: n1 is called silent, although it answers {route}")
        site.cluster.stop_agent("n1")
        site.cluster.agent("n2").voters = lambda: VOTERS[1:]
        site.cluster.sleep(1)


def serf_is_busy_and_only_a_query_reaches_the_holder(make):
    """Some of the probes leave the node just before their time is over."""
    site = make(7)
    site.cluster.stop_agent(HOLDER)
    site.cluster.status[HOLDER] = "failed"
    site.cluster.faults = [Slow(HOLDER, 0.7)]
    for tenths in range(70, 110, 3):
        site.has_room = lambda tenths=tenths: site.now_s > tenths / 10
        require(site.run([SPARE], elect) == [Verdict.LOST], "SA9: a holder that answers was replaced")


def serf_is_busy_and_the_holder_is_dead(make):
    site = make()
    site.kill_holder()
    site.has_room = lambda: False
    for error in site.run(SPARES, partial(_error_of_take_over, ROLE, 30)):
        require("Serf is overloaded" in error, f"SA9: the error is {error!r}")
    site.check_queries("SA9", 0)

    site.has_room = lambda: site.now_s > max([12, *site.queries_s]) + 1
    check_one_winner("SA9", site.run([SPARE], elect), [SPARE])


def an_agent_is_late_during_a_take_over(make):
    def take_over_s(role, late_s):
        site.cluster.agent(SPARE).late_s = late_s
        require(site.run([SPARE], partial(elect, role=role)) == [Verdict.WON], f"SA10: {role}: no take-over")
        return site.now_s

    site = make()
    delays = {f"{s} s late": lambda s=s: s for s in (0.9, 2, 3)}
    delays |= {f"runs every {s} s": lambda s=s: s - site.cluster.now_s % s for s in (1.5, 3)}
    site.run([HOLDER], lambda session: [session.elect(role) for role in delays])
    site.kill_holder()
    site.patch.setattr(take_over, "turn_s", lambda *_: 0.0)
    hung_s = take_over_s(ROLE, lambda: inf)
    for role, late_s in delays.items():
        extra_s = take_over_s(role, late_s) - hung_s
        require(extra_s < 2, f"SA10: an agent that is {role} costs {extra_s:.1f} s more than a hung one")


def a_block_has_little_time(make):
    def hold(wait_s, _):
        spec = RunSpec(f"role{wait_s}", BlockSpec(), wait=True, wait_for_s=wait_s)
        run = Run(spec, Mock(), site.cluster.client(SPARE), Frontend(ProcessStop()))
        run.acquire().lock.close()

    site = make()
    site.become_another_user()
    site.stall([SPARE])
    for wait_s, first_query_s in ((2, 1), (9, 3), (60, 5)):
        site.run([SPARE], partial(hold, wait_s))
        require(site.now_s < wait_s, f"SA11: a wait of {wait_s} s took {site.now_s:.1f} s")
        site.check_first_query("SA11", first_query_s)


def the_time_runs_out_behind_a_late_agent(make):
    def hint(session):
        with pytest.raises(NoQuorum) as raised:
            elect(session, timeout_s=8)
        explain_missing_votes(session, raised.value)
        return raised.value.hint

    site = make()
    site.kill_holder()
    for late_s in (2, inf):
        site.cluster.agent(SPARE).late_s = lambda late_s=late_s: late_s
        (text,) = site.run([SPARE], hint)
        require(f"`polity agent` on {SPARE} is slow" in text, f"SA12: the hint is {text!r}")

    site.cluster.faults = [Only(Way.ANSWER, Slow(node, 4)) for node in VOTERS]
    (text,) = site.run(["n8"], hint)
    require("`polity agent` on" not in text, f"SA12: the hint for slow voters is {text!r}")


SCENARIOS = (
    all_agents_are_slow,
    the_voters_are_slow_too,
    agents_are_slow_during_reads,
    agents_hang_during_reads,
    a_loser_describes_the_holder,
    a_short_request_comes_first,
    an_agent_hangs,
    all_agents_hang_and_the_holder_is_dead,
    an_agent_hangs_just_before_a_probe,
    a_late_agent_answers_earlier_requests_during_a_probe,
    probes_have_a_long_timeout,
    others_do_not_wait,
    the_port_is_closed,
    agents_stall_while_candidates_wait_for_their_turns,
    another_user_takes_over_behind_a_firewall,
    the_time_runs_out_at_each_step,
    the_voters_fall_silent_during_a_take_over,
    serf_shows_a_running_voter_as_leaving,
    serf_is_busy_and_only_a_query_reaches_the_holder,
    serf_is_busy_and_the_holder_is_dead,
    an_agent_is_late_during_a_take_over,
    a_block_has_little_time,
    the_time_runs_out_behind_a_late_agent,
)


def simulate(scenario, seed):
    """Run one schedule of a scenario. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        scenario(partial(Site, patch=patch, folder=folder, seed=seed))
