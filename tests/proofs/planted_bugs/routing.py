"""Injected bugs in the agent's routing."""

from dataclasses import dataclass
from inspect import getsource
from math import inf
from textwrap import dedent
from typing import ClassVar

from polity_cli.core.transport.exchange import routing
from polity_cli.core.transport.exchange.routing import RequestRouter
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.routing import simulate


@dataclass(frozen=True)
class Routes:
    """Runs the scenario of `simulation/routing.py` for one property."""

    breaks: str
    name: ClassVar = "simulated routes"

    def run(self, *, with_trace=True):
        try:
            simulate(self.breaks)
        except Violation as violation:
            return Finding("one scenario", str(violation))
        return Finding("one scenario")


def _edit(patch, method, old, new):
    """Replace a piece of the source of one of the router's methods."""
    source, defined = dedent(getsource(getattr(RequestRouter, method))), {}
    assert source.count(old) == 1
    exec(source.replace(old, new), vars(routing), defined)
    patch.setattr(RequestRouter, method, defined[method])


# Whom to ask.


@bug(Routes("RT1"))
def an_agent_asks_its_own_voter_although_it_is_not_listed(patch):
    _edit(patch, "route", "self._node in nodes and is_kind(message, Stand)", "True")


@bug(Routes("RT1"))
def an_agent_leaves_out_a_voter(patch):
    _edit(patch, "route", "number, others,", "number, others[1:],")


# When to ask the local voter.


@bug(Routes("RT2"))
def an_agent_always_asks_its_own_voter_at_once(patch):
    patch.setattr(routing, "defers_own_vote", lambda links: False)


@bug(Routes("RT2"))
def an_agent_asks_its_own_voter_at_once_if_the_candidate_lists_it(patch):
    _edit(patch, "route", "is_kind(message, Stand)", "False")


@bug(Routes("RT3"))
def an_agent_never_asks_its_deferred_voter(patch):
    _edit(patch, "_ask_all", "answer and is_own_deferred", "False")


@bug(Routes("RT4"))
def an_agent_waits_for_a_voter_that_it_has_not_asked(patch):
    _edit(patch, "_ask_all", "set(others) if is_own_deferred else ", "")


# When to give up on a node.


@bug(Routes("RT5"))
def an_agent_waits_for_an_unreachable_voter(patch):
    _edit(patch, "_why_overdue", "link.why_overdue()", "''")


@bug(Routes("RT6"))
def an_agent_gives_up_on_a_slow_voter(patch):
    _edit(patch, "_why_overdue", "link.why_overdue()", "link.is_late")


@bug(Routes("RT7"))
def reads_pile_up_at_a_hung_voter(patch):
    patch.setattr(routing, "is_read_request", lambda message: False)


@bug(Routes("RT7"))
def a_hung_voter_gets_no_votes(patch):
    patch.setattr(routing, "is_read_request", lambda message: True)


@bug(Routes("RT7"))
def heartbeats_pile_up_at_a_hung_voter(patch):
    _edit(patch, "_ask_over_heartbeat_link", "link.is_clogged", "False")


@bug(Routes("RT8"))
def an_agent_relies_on_a_link_that_loses_everything(patch):
    _edit(patch, "_ask", "link.seems_lost", "False")


@bug(Routes("RT9"))
def status_requests_are_not_limited(patch):
    patch.setattr(routing, "_MAX_UNANSWERED", inf)


@bug(Routes("RT10"))
def a_lost_heartbeat_is_reported_only_when_it_is_late(patch):
    _edit(patch, "_heartbeat_link_fault", "link.fault()", "link.why_overdue()")


@bug(Routes("RT10"))
def an_agent_waits_for_its_own_hung_voter(patch):
    _edit(patch, "_why_overdue", "self._own_timer.fault()", "''")
