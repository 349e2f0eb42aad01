"""The failover of a [roles.NAME] table on the simulated network, with the shipped code.

Serf loses the holder n1, and the agent of n2 is a candidate, or only recalls.

    AF1 an agent leaves every holder alone that `--take-over` does, and replaces it once the protection ends
    AF2 voters that are slow, but answer each request in time, do not prevent a failover
    AF3 an agent that will never replace a holder stops asking about it
"""

import tempfile
from types import SimpleNamespace

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import LEASED, MANUAL, OTHER_USER, SURVIVORS
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY
from tests.roles.failover.managing import manage

ROLE = "job"
PROTECTED_S = 40
_LIMIT_S = 120


def _fail_over(cluster, candidate, method="run"):
    cluster.kill("n1")
    cluster.done.clear()
    return manage(cluster, method, until_s=cluster.now_s + _LIMIT_S, takeover_delay=0, candidate=candidate)


def _check_waits(cluster, candidate):
    """The protection ends at PROTECTED_S. Only the role's own register counts as an action."""
    _fail_over(cluster, candidate)
    changes = [it for it in cluster.done if it.order.role == ROLE and it.order.holder == "n1"]
    if not changes or changes[0].begun_s < PROTECTED_S:
        when = f"after {changes[0].begun_s:.0f} s" if changes else "never"
        raise Violation(f"AF1: a holder that was protected for {PROTECTED_S} s was replaced {when}")


def a_run_holds_the_role(cluster, candidate):
    for mark in (LEASED, MANUAL, OTHER_USER, SURVIVORS):
        cluster.revive("n1")
        cluster.session("n1").recall(ROLE)
        cluster.session("n1").elect(ROLE, mark=mark)
        limit_s = cluster.now_s + _LIMIT_S
        managed = _fail_over(cluster, candidate, "run_once")
        if managed.actions:
            raise Violation(f"AF1: an agent did {managed.actions} to a holder with the mark {mark}")
        if managed.ended_s >= limit_s:
            raise Violation("AF3: `polity succeed` keeps waiting for a role that a run holds")


def a_kept_command_is_running(cluster, candidate):
    n1 = cluster.session("n1")
    n1.leases.renew(ROLE, n1.elect(ROLE).tenure.term, PROTECTED_S, deadline=Deadline(5))
    _check_waits(cluster, candidate)


def _held_for_a_while(cluster, register):
    def change(method, **options):
        session = cluster.session("n3")
        with session.changing_work_locks():
            getattr(session, method)(register, **options)

    cluster.session("n1").elect(ROLE)
    change("elect", as_node="n1")
    cluster.at(PROTECTED_S, change, "recall")


def the_holder_is_drained(cluster, candidate):
    _held_for_a_while(cluster, mark_of("n1"))
    _check_waits(cluster, candidate)


def its_service_may_be_running(cluster, candidate):
    _held_for_a_while(cluster, lock_of(ROLE))
    _check_waits(cluster, candidate)


def the_voters_are_slow(cluster, candidate):
    def slow(shipped):
        return lambda *arguments, **options: (cluster.sleep(3), shipped(*arguments, **options))[1]

    cluster.session("n1").elect(ROLE)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Session, "query", slow(Session.query))
        patch.setattr(Leases, "latest", slow(Leases.latest))
        if not _fail_over(cluster, candidate).actions:
            raise Violation("AF2: the role stayed with a dead holder, because each read took 3 s")


SCENARIOS = (
    a_run_holds_the_role,
    a_kept_command_is_running,
    the_holder_is_drained,
    its_service_may_be_running,
    the_voters_are_slow,
)


def simulate(scenario, *, candidate):
    """Run one scenario. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        cluster = SessionCluster(3, patch, folder)
        cluster.bootstrap(3, MAJORITY)
        cluster.caplog = SimpleNamespace(clear=list, messages=[])
        scenario(cluster, candidate)
