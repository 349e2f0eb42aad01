"""A role table that has only `polity run` settings, on a node without a `polity run` process."""

import pytest

from polity_cli.config.failover import failover_policies
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.operations import uses
from polity_cli.system.clock import Deadline
from tests.failover.managing import give, manage


def record(cluster, kind):
    session = cluster.session("n3")
    uses.record(session, "job", RoleUse(kind), session.who("job").tenure, Deadline(5))


def test_a_table_with_a_failover_key_still_enables_failover():
    tables = {
        "a": {"only_if": "true", "priority": 1},
        "b": {"only_if": "true", "candidate": True},
        "c": {"only_if": "true", "takeover_delay": 5},
        "d": {},
    }
    assert [it.role for it in failover_policies(tables, "") if it.may_be_for_runs] == ["a"]


@pytest.mark.parametrize(
    ("kind", "may_be_for_runs", "actions"),
    [
        (Kind.SERVICE, True, []),
        (Kind.JOB, True, []),
        (Kind.LOCK, True, ["elect n2"]),
        (Kind.JOB, False, ["elect n2"]),
    ],
)
def test_a_vacant_job_or_service_is_left_to_polity_run(with_job, kind, may_be_for_runs, actions):
    cluster = with_job()
    record(cluster, kind)
    give(cluster, None)
    assert manage(cluster, may_be_for_runs=may_be_for_runs).actions == actions


def test_a_job_of_a_dead_node_is_recalled_and_not_taken(with_job):
    cluster = with_job(10.0)
    record(cluster, Kind.JOB)
    assert manage(cluster, until_s=100, may_be_for_runs=True).actions == ["recall n1 1"]


@pytest.mark.parametrize(("holder", "actions"), [(None, ["elect n2", "recall n2 1"]), ("n2", [])])
def test_a_role_that_turns_out_to_be_a_service_is_released_unless_assigned_manually(
    with_job, holder, actions
):
    cluster = with_job(holder=holder)
    cluster.at(20.0, record, cluster, Kind.SERVICE)
    assert manage(cluster, may_be_for_runs=True).actions == actions
