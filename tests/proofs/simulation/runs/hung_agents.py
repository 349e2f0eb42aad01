"""Standbys on a voter whose agent hangs or is late. n0 holds the role, and n1 waits for it.

HA1  a standby with a hung agent gets a free role within 20 seconds, if its lease is short
HA2  a standby whose agent is healthy, or up to four seconds late, does not ask the others for the queue
HA3  a standby returns to its ledger when its agent continues
HA4  the check of a hung agent does not prolong a wait beyond its time limit
"""

from functools import partial
from math import ceil, inf
from random import Random

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.transport import slow_agent
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.wire import codec
from polity_cli.roles.run.waiting.waiter import Waiter
from polity_cli.system.clock import monotonic
from tests.proofs.checkers.runs import spans
from tests.proofs.simulation.runs import schedule
from tests.proofs.simulation.runs.agents import Host
from tests.proofs.simulation.runs.heartbeats import with_agents
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.takeover_bugs import service
from tests.proofs.simulation.slow_agents import require
from tests.proofs.simulator.agent import SimAgent

LEASE_S = 4
STANDBY = "n1"
HOLDER = service(1.0, "n0", LEASE_S, seconds=70.0, obeys_s=0.0)
WAITERS = (
    service(2.0, STANDBY, LEASE_S, seconds=0.1),
    service(2.0, STANDBY, LEASE_S, seconds=0.1, wait_for_s=100.0, timeout_s=30.0),
    service(2.0, STANDBY, LEASE_S, seconds=0.1, is_block=True),
)
"""A service, a lock's waiter, and a block of the library."""


def _run(runs_at_s, *steps, seed):
    """Run a schedule in a cluster that counts as large.

    `runs_at_s` returns when the standby's agent handles what arrives at a given time. Returns the events, and
    when the standby has asked a voter for the queue before the holder's command ended.
    """
    reads_s, nets = [], []
    request, ping, receive, save_due = SimAgent.request, SimAgent.ping, Host.receive, HeartbeatVoter.save_due

    def when_running(net, node, act):
        at_s = runs_at_s(net.now_s) if node == STANDBY else net.now_s
        if at_s <= net.now_s:
            act()
        elif at_s < inf:
            net.call_at(at_s, lambda _: act())

    def delayed(method):
        def handle(agent, caller, *arguments):
            def act():
                method(agent, caller, *arguments)
                if agent.net.now_s > asked_s and caller.is_active:
                    caller.on_arrival()

            asked_s = agent.net.now_s
            when_running(agent.net, agent.node, act)

        return handle

    def receive_late(host, parcel):
        nets.append(host._net)
        if parcel.source == STANDBY and codec.is_kind(parcel.data, m.AskQueue) and parcel.sent_s < 70:
            reads_s.append(parcel.sent_s)
        when_running(host._net, host.node, partial(receive, host, parcel))

    def save_if_running(heartbeats, writer, **options):
        now_s = nets[0].now_s if nets else 0.0
        if nets and writer.path == nets[0].ledger(STANDBY).path and runs_at_s(now_s) > now_s:
            return min(1.0, runs_at_s(now_s) - now_s + 1e-6)
        return save_due(heartbeats, writer, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(slow_agent, "FEW_NODES", 2)
        patch.setattr(SimAgent, "request", delayed(request))
        patch.setattr(SimAgent, "ping", delayed(ping))
        patch.setattr(Host, "receive", receive_late)
        patch.setattr(HeartbeatVoter, "save_due", save_if_running)
        result = schedule.simulate(seed, with_agents(*steps, shape="5", probe_s=inf, seed=seed))
    return result.events, reads_s


def _hangs(from_s, until_s=inf):
    return lambda now_s: until_s if from_s <= now_s < until_s else now_s


def _check_take_over(events, free_s):
    (began_s,) = [span.began for span in spans(events) if STANDBY in span.run] or [inf]
    require(began_s - free_s <= 20, f"HA1: the role was free for {began_s - free_s:.1f} s")


def the_holder_stops_or_dies(seed):
    rng = Random(seed)
    for waiter in WAITERS:
        for end, delay_s in ((Kind.STOP, 0), (Kind.CRASH, LEASE_S)):
            hangs_s = rng.uniform(10.0, 20.0)
            steps = HOLDER, waiter, Incident(hangs_s + 0.1, "n0", end)
            events, _ = _run(_hangs(hangs_s), *steps, seed=seed)
            _check_take_over(events, hangs_s + delay_s)


def the_waiters_ahead_have_left(seed):
    ahead = [service(2.0, node, LEASE_S) for node in ("n2", "n3", "n4")]
    waiter = WAITERS[1]._replace(at_s=4.0, takes_over=False)
    ends = [Incident(11.0, run.node, Kind.STOP) for run in ahead]
    events, _ = _run(_hangs(10.0), HOLDER, *ahead, waiter, *ends, Incident(12.0, "n0", Kind.STOP), seed=seed)
    _check_take_over(events, 12.0)


def the_agent_is_late(seed):
    def in_turns(now_s):
        return now_s if now_s < 8 or now_s % 4.1 < 0.1 else ceil(now_s / 4.1) * 4.1

    def always_late(now_s):
        return now_s + 4 if 8 < now_s < 60 else now_s

    for runs_at_s in (_hangs(inf), in_turns, always_late):
        _, reads_s = _run(runs_at_s, HOLDER, WAITERS[seed % 3], seed=seed)
        require(not reads_s, f"HA2: the standby has asked the voters for the queue at {reads_s}")


def the_agent_continues(seed):
    _, reads_s = _run(_hangs(10.0, 35.0), HOLDER, WAITERS[seed % 3], seed=seed)
    last_s = max(reads_s, default=inf)
    require(last_s < 45, f"HA3: the standby has last asked the voters for the queue at {last_s:.0f} s")


def the_wait_has_a_limit(seed):
    def timed_give_up(waiter):
        overtimes_s.append(monotonic() - waiter.limit.deadline_s)
        give_up(waiter)

    overtimes_s, give_up = [], Waiter.give_up
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Waiter, "give_up", timed_give_up)
        for limit_s in (12.0, 15.0, 18.0):
            _run(_hangs(10.0), HOLDER, WAITERS[0]._replace(wait_for_s=limit_s), seed=seed)
    require(max(overtimes_s) < 2, f"HA4: a wait ended {max(overtimes_s):.1f} s after its time limit")


SCENARIOS = (
    the_holder_stops_or_dies,
    the_waiters_ahead_have_left,
    the_agent_is_late,
    the_agent_continues,
    the_wait_has_a_limit,
)
