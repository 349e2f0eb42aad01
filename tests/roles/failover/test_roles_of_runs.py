"""A role table beside the locks, jobs and services that use the same role."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config import failover
from polity_cli.core.consensus.history import ELECTED_BY_AGENT
from polity_cli.errors import Unfit
from polity_cli.roles.run.spec import RunSpec, ServiceSpec
from polity_cli.services.units.setup.agent_holder import check_not_held_by_agent
from polity_cli.services.units.supervisor import adoption
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.roles.failover.managing import give, manage

SPEC = RunSpec("job", ServiceSpec("job.service"))


def actions_of(cluster, table):
    (policy,) = failover.failover_policies({"job": table}, "")
    keys = policy._asdict()
    del keys["role"]
    return manage(cluster, until_s=150, **keys).actions


@pytest.mark.parametrize(
    ("table", "is_requested"),
    [
        ({"only_if": "true"}, False),
        ({"priority": 0}, False),
        ({"only_if": "true", "only_if_timeout": 9, "priority": 1}, False),
        ({"takeover_delay": 5, "candidate": False}, False),
        ({"priority": 1, "candidate": True}, True),
        ({"priority": 1, "takeover_delay": 5}, True),
        ({"priority": 1, "recall": True}, True),
        ({}, False),
    ],
)
def test_only_a_table_that_enables_failover_requests_a_new_role(with_job, table, is_requested):
    assert actions_of(with_job(holder=None), table) == ["elect n2"] * is_requested


def test_a_table_that_only_restricts_leaves_a_dead_holder_alone(with_job):
    assert actions_of(with_job(10.0), {"priority": 1}) == []


def test_injected_bug_a_restriction_enables_failover(with_job, monkeypatch):
    monkeypatch.setattr(failover, "_RESTRICTIONS", set())
    with pytest.raises(AssertionError):
        test_only_a_table_that_enables_failover_requests_a_new_role(with_job, {"priority": 0}, False)


def test_only_a_role_that_an_agent_took_is_no_obstacle_to_an_adoption(with_job):
    cluster = with_job(holder="n3")
    assert adoption.Adoption(SPEC).obstacle(cluster.session("n1")) == "n3 holds job"
    give(cluster, None)
    assert manage(cluster).actions == ["elect n2"]
    assert adoption.Adoption(SPEC).obstacle(cluster.session("n1")) == ""


@pytest.mark.parametrize(
    ("reason", "seats", "holder"), [(ELECTED_BY_AGENT, 1, "n1"), (ELECTED_BY_AGENT, 2, "n2"), ("", 1, "n2")]
)
def test_an_adoption_takes_a_role_only_from_an_agent_and_only_if_it_must(with_job, reason, seats, holder):
    cluster = with_job(holder=None)
    cluster.session("n2").elect("job", reason=reason)
    session = cluster.session("n1")
    client = Mock(spec=Client)
    client.session.return_value = nullcontext(session)
    attempt = adoption.Adoption(SPEC._replace(seats=seats))
    for _ in range(2):
        attempt.check(client, Stop())
    assert session.who("job").tenure.holder == holder


def test_an_adoption_is_refused_at_once_while_an_agent_holds_the_role(with_job):
    cluster = with_job(holder=None)
    cluster.session("n2").elect("job", reason=ELECTED_BY_AGENT)
    session = cluster.session("n1")
    with pytest.raises(Unfit, match="keeps running: n2 has acquired the role job"):
        check_not_held_by_agent(session, "job", Deadline(5))
    give(cluster, None)
    check_not_held_by_agent(session, "job", Deadline(5))


def test_injected_bug_an_agent_is_an_obstacle_to_an_adoption(with_job, monkeypatch):
    monkeypatch.setattr(adoption, "was_won_by_failover", lambda *_: False)
    with pytest.raises(AssertionError):
        test_only_a_role_that_an_agent_took_is_no_obstacle_to_an_adoption(with_job)


def test_the_log_announces_no_failover_of_a_run(with_job):
    cluster = with_job(20.0, holder=None)
    cluster.session("n1").elect("job", leased=True)
    (line,) = manage(cluster, takeover_delay=10.0).log
    assert line.startswith("job: not taken over, because a lock, a job or a service holds it")
