"""A lock or a job refuses a role that its node holds through an election, and only such a role."""

from contextlib import closing
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.operations import uses
from polity_cli.errors import BadInput, Busy, LostElection
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import BlockSpec, CommandSpec, RunSpec, Slot
from polity_cli.system.clock import Deadline

LOCK = RunSpec("job", CommandSpec(("true",)))
JOB = LOCK._replace(slot=Slot("8"))


@pytest.fixture
def cluster(simulated):
    return simulated(3)


def acquire(cluster, spec, node="n1"):
    with closing(Run(spec, Mock(), cluster.client(node), Frontend())) as run:
        return run.acquire()


def lease(cluster, session, term):
    session.leases.renew("job", term, 1, deadline=Deadline(5))
    cluster.sleep(2)


def record(session, kind, tenure):
    uses.record(session, "job", RoleUse(kind), tenure, Deadline(5))


def elected(cluster, n1, n2):
    n1.elect("job")


def elected_with_a_slot(cluster, n1, n2):
    n1.elect("job", slot="7")


def elected_after_a_lock(cluster, n1, n2):
    lease(cluster, n1, n1.elect("job", leased=True).tenure.term)
    n1.recall("job")
    n1.elect("job")


def transferred_from_a_leader(cluster, n1, n2):
    n2.elect("job")
    n2.transfer("job", "n1")


def elected_while_a_job_loses_elsewhere(cluster, n1, n2):
    n1.elect("job")
    with pytest.raises(LostElection):
        acquire(cluster, JOB, "n2")


def kept(cluster, n1, n2):
    lease(cluster, n1, n1.elect("job").tenure.term)


def transferred_from_a_lock(cluster, n1, n2):
    n2.elect("job", leased=True)
    n2.transfer("job", "n1")


def transferred_from_a_kept_lock(cluster, n1, n2):
    lease(cluster, n2, n2.elect("job").tenure.term)
    n2.transfer("job", "n1")


def stray_election_for_a_job(cluster, n1, n2):
    record(n2, Kind.JOB, n2.elect("job", slot="7", leased=True).tenure)
    n2.recall("job")
    n1.elect("job")


def stray_election_for_a_service(cluster, n1, n2):
    record(n1, Kind.SERVICE, n1.elect("job").tenure)


def after(cluster, history):
    history(cluster, cluster.session("n1"), cluster.session("n2"))
    return cluster.session("n3").tenure_of("job")


@pytest.mark.parametrize(
    "spec",
    [
        LOCK,
        JOB,
        LOCK._replace(wait=True),
        LOCK._replace(work=BlockSpec()),
        LOCK._replace(keep=True, releases_on_success=True),
    ],
    ids=["lock", "job", "waiting", "block", "keep-on-failure"],
)
@pytest.mark.parametrize(
    "history",
    [
        elected,
        elected_with_a_slot,
        elected_after_a_lock,
        transferred_from_a_leader,
        elected_while_a_job_loses_elsewhere,
    ],
)
def test_the_leader_keeps_its_role(cluster, history, spec):
    held = after(cluster, history)
    with pytest.raises(BadInput, match="n1 holds job through an election"):
        acquire(cluster, spec)
    assert cluster.session("n3").tenure_of("job") == held


@pytest.mark.parametrize("spec", [LOCK, JOB], ids=["lock", "job"])
@pytest.mark.parametrize(
    "history",
    [
        kept,
        transferred_from_a_lock,
        transferred_from_a_kept_lock,
        stray_election_for_a_job,
        stray_election_for_a_service,
    ],
)
def test_a_role_that_is_held_for_runs_is_used(cluster, history, spec):
    term = after(cluster, history).term
    assert acquire(cluster, spec).tenure.term == term + 2


@pytest.mark.parametrize("option", ["keep", "is_service"])
def test_a_service_or_a_kept_command_may_use_an_elected_role(cluster, option):
    after(cluster, elected)
    assert acquire(cluster, LOCK._replace(**{option: True})).tenure.term == 3


@pytest.mark.parametrize("spec", [LOCK, JOB], ids=["lock", "job"])
def test_a_node_is_not_elected_through_its_own_lock_or_job(cluster, spec):
    held = acquire(cluster, spec).tenure
    with pytest.raises(Busy, match="n1 holds job for a lock or a job"):
        run_election(cluster.session("n1"), ElectionRequest("job"), Deadline(5))
    assert cluster.session("n3").tenure_of("job") == held


@pytest.mark.parametrize("option", ["keep", "is_service"])
def test_an_election_succeeds_beside_a_service_or_a_kept_command(cluster, option):
    acquire(cluster, LOCK._replace(**{option: True}))
    assert run_election(cluster.session("n1"), ElectionRequest("job"), Deadline(5)).error is None
