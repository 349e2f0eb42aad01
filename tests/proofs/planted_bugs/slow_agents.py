"""Injected bugs in the choice between waiting for the local agent and querying Serf."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from inspect import getmodule, getsource
from math import inf
from textwrap import dedent
from typing import ClassVar

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.election import attempt
from polity_cli.core.election.attempt import TakeOverAttempt
from polity_cli.core.operations import holder_notes, holder_probe, voter_list, waiters
from polity_cli.core.transport import direct, slow_agent
from polity_cli.core.transport.direct import DirectNetwork
from polity_cli.roles.run import lifecycle
from polity_cli.roles.run.waiting import seats, waiter
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import slow_agents as scenarios
from tests.proofs.simulation.runs import hung_agents


@dataclass(frozen=True)
class SlowAgents:
    """Runs a scenario of `simulation/slow_agents.py`."""

    breaks: str
    scenario: Callable
    name: ClassVar = "slow agents"

    def run(self, *, with_trace=True):
        try:
            scenarios.simulate(self.scenario, seed=0)
        except Violation as violation:
            return Finding("one scenario", str(violation))
        return Finding("one scenario")


@dataclass(frozen=True)
class HungAgents:
    """Runs a scenario of `simulation/runs/hung_agents.py`."""

    breaks: str
    scenario: Callable
    name: ClassVar = "hung agents"

    def run(self, *, with_trace=True):
        try:
            self.scenario(seed=0)
        except Violation as violation:
            return Finding("one scenario", str(violation))
        return Finding("one scenario")


def _edit(patch, owner, method, old, new):
    """Replace a piece of the source of a method."""
    source, defined = dedent(getsource(getattr(owner, method))), {}
    assert source.count(old) == 1
    exec(source.replace(old, new), vars(getmodule(owner)), defined)
    patch.setattr(owner, method, defined[method])


@bug(SlowAgents("SA1", scenarios.all_agents_are_slow))
def no_command_waits_for_its_slow_agent(patch):
    patch.setattr(slow_agent, "FEW_NODES", inf)


@bug(SlowAgents("SA1", scenarios.the_voters_are_slow_too))
def a_command_ignores_its_agents_heartbeats(patch):
    _edit(patch, DirectNetwork, "_next_direct", "self._silent_since_s = monotonic()", "pass")
    patch.setattr(DirectNetwork, "_handle_notice", lambda *_: None)


@bug(SlowAgents("SA1", scenarios.agents_are_slow_during_reads))
def a_read_of_a_queue_does_not_wait_for_the_agent(patch):
    patch.setattr(waiters, "is_patient", lambda _: False)


@bug(SlowAgents("SA1", scenarios.agents_are_slow_during_reads))
def a_waiter_has_no_time_for_its_slow_agent(patch):
    patch.setattr(seats, "is_patient", lambda _: False)


@bug(SlowAgents("SA1", scenarios.a_loser_describes_the_holder))
def every_loser_reads_the_start_time_through_serf(patch):
    patch.setattr(holder_notes, "is_patient", lambda _: False)


@bug(SlowAgents("SA1", scenarios.a_short_request_comes_first))
def a_short_request_decides_that_the_agent_hangs(patch):
    _edit(patch, DirectNetwork, "ask", "(is_agent_hung or", "(self._is_agent_silent or")


@bug(SlowAgents("SA2", scenarios.an_agent_hangs))
def a_command_waits_for_its_agent_until_the_deadline(patch):
    patch.setattr(slow_agent, "_SHARE_OF_TIME", 1)


@bug(SlowAgents("SA2", scenarios.an_agent_hangs))
def the_wait_for_an_agent_has_no_upper_limit(patch):
    patch.setattr(slow_agent, "_LONGEST_WAIT_S", inf)


@bug(SlowAgents("SA2", scenarios.all_agents_hang_and_the_holder_is_dead))
def each_request_waits_for_a_hung_agent_again(patch):
    _edit(patch, DirectNetwork, "_note_request", "self._silent_since_s is None", "True")


@bug(SlowAgents("SA3", scenarios.an_agent_hangs_just_before_a_probe))
def a_probe_inherits_the_wait_of_the_previous_request(patch):
    _edit(patch, DirectNetwork, "forget", "self._deadline_s = -inf", "pass")


@bug(SlowAgents("SA3", scenarios.an_agent_hangs_just_before_a_probe))
def a_late_reply_shows_that_a_probe_has_left_the_node(patch):
    patch.setattr(DirectNetwork, "_is_leftover", lambda *_: False)


@bug(SlowAgents("SA3", scenarios.probes_have_a_long_timeout))
def a_probe_waits_for_a_slow_agent(patch):
    _edit(patch, Broadcaster, "answers", "sends = 0", "sends = 0; self.allow_slow_agent(deadline)")


@bug(SlowAgents("SA4", scenarios.others_do_not_wait))
def a_holder_waits_for_its_slow_agent(patch):
    _edit(patch, DirectNetwork, "can_wait_for_agent", "self._by_serf.is_for_holder", "False")


@bug(SlowAgents("SA4", scenarios.others_do_not_wait))
def a_standby_waits_for_its_slow_agent(patch):
    _edit(patch, Broadcaster, "allow_slow_agent", "self.waits_for_agent", "True")


@bug(SlowAgents("SA4", scenarios.others_do_not_wait))
def failed_nodes_make_a_cluster_large(patch):
    patch.setattr(direct, "is_large_cluster", lambda members: len(members) > slow_agent.FEW_NODES)


@bug(SlowAgents("SA5", scenarios.the_port_is_closed))
def a_command_waits_for_an_agent_that_has_given_up(patch):
    _edit(patch, DirectNetwork, "_handle_notice", "self._deadline_s = -inf", "pass")


@bug(SlowAgents("SA1", scenarios.agents_stall_while_candidates_wait_for_their_turns))
def a_waiting_candidate_polls_through_serf(patch):
    patch.setattr(attempt, "read_directly", lambda it, name, limit: it.query(name, deadline=limit).tenure)


@bug(SlowAgents("SA6", scenarios.another_user_takes_over_behind_a_firewall))
def an_agent_is_taken_for_direct_connections(patch):
    patch.setattr(DirectNetwork, "is_direct", True)


@bug(SlowAgents("SA7", scenarios.the_time_runs_out_at_each_step))
def a_take_over_blames_voters_that_had_no_time(patch):
    patch.setattr(TakeOverAttempt, "_has_time_for_voters", lambda *_: True)


@bug(SlowAgents("SA7", scenarios.the_voters_fall_silent_during_a_take_over))
def a_take_over_never_blames_the_voters(patch):
    patch.setattr(TakeOverAttempt, "_has_time_for_voters", lambda *_: False)


@bug(SlowAgents("SA8", scenarios.serf_shows_a_running_voter_as_leaving))
def a_roll_call_does_not_wait_for_a_leaving_voter(patch):
    patch.setattr(voter_list, "_RUNNING", ("alive",))


@bug(SlowAgents("SA8", scenarios.serf_shows_a_running_voter_as_leaving))
def no_serf_query_goes_to_a_leaving_voter(patch):
    patch.setattr(DirectNetwork, "_overlooked_voters", lambda _: set())


@bug(SlowAgents("SA9", scenarios.serf_is_busy_and_only_a_query_reaches_the_holder))
def an_unsent_probe_shows_that_the_holder_is_gone(patch):
    _edit(patch, DirectNetwork, "_send_due_queries", "self.was_throttled = True", "pass")


@bug(SlowAgents("SA9", scenarios.serf_is_busy_and_only_a_query_reaches_the_holder))
def a_late_probe_shows_that_the_holder_is_gone(patch):
    patch.setattr(holder_probe, "_answers_late", lambda *_: False)


@bug(SlowAgents("SA9", scenarios.serf_is_busy_and_the_holder_is_dead))
def a_delayed_probe_never_counts(patch):
    _edit(patch, DirectNetwork, "_send_due_queries", "self.has_queried = ", "")


@bug(SlowAgents("SA10", scenarios.an_agent_is_late_during_a_take_over))
def each_reply_restarts_the_wait_for_a_slow_agent(patch):
    patch.setattr(slow_agent, "_LATE_S", inf)


@bug(SlowAgents("SA10", scenarios.an_agent_is_late_during_a_take_over))
def a_slow_agent_always_gets_another_second(patch):
    patch.setattr(slow_agent.AgentDelays, "is_slow", False)


@bug(SlowAgents("SA11", scenarios.a_block_has_little_time))
def a_block_waits_for_its_agent_beyond_its_time_limit(patch):
    shipped = lifecycle._attempt_options
    patch.setattr(lifecycle, "_attempt_options", lambda run: shipped(run)._replace(caller_deadline_s=inf))


@bug(SlowAgents("SA12", scenarios.the_time_runs_out_behind_a_late_agent))
def no_error_names_a_slow_agent(patch):
    patch.setattr(DirectNetwork, "agent_delay_s", 0.0)


@bug(SlowAgents("SA12", scenarios.the_time_runs_out_behind_a_late_agent))
def an_agent_is_blamed_for_slow_voters(patch):
    patch.setattr(slow_agent, "_LATE_S", 0.0)


@bug(HungAgents("HA1", hung_agents.the_holder_stops_or_dies))
def a_standby_trusts_the_ledger_of_a_hung_agent(patch):
    patch.setattr(DirectNetwork, "is_agent_hung", lambda *_: False)


@bug(HungAgents("HA1", hung_agents.the_waiters_ahead_have_left))
def a_standby_reads_its_position_from_the_ledger_of_a_hung_agent(patch):
    patch.setattr(seats, "ignoring_ledger", nullcontext)


@bug(HungAgents("HA2", hung_agents.the_agent_is_late))
def a_standby_takes_a_late_agent_for_hung(patch):
    patch.setattr(direct, "AGENT_HUNG_S", 3.0)


@bug(HungAgents("HA3", hung_agents.the_agent_continues))
def a_standby_never_returns_to_its_ledger(patch):
    _edit(patch, seats.Seats, "check_agent", "= is_in_use and", "= was_hung or is_in_use and")


@bug(HungAgents("HA4", hung_agents.the_wait_has_a_limit))
def a_check_of_the_agent_outlasts_the_wait(patch):
    patch.setattr(waiter, "AGENT_HUNG_S", 0.0)
