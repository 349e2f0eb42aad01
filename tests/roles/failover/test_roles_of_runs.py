"""A role table that has only `polity run` settings, on a node without a `polity run` process."""

from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config import installed
from polity_cli.core.config.failover import failover_policies
from polity_cli.core.consensus.history import ELECTED_BY_AGENT
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.errors import NoQuorum, Unfit
from polity_cli.roles.failover import manager
from polity_cli.roles.run.spec import RunSpec, ServiceSpec
from polity_cli.services.units.setup.agent_holder import wait_for_release
from polity_cli.services.units.supervisor import adoption
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.roles.failover.managing import give, manage

SPEC = RunSpec("job", ServiceSpec("job.service"))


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


def use_role(cluster, steps):
    """Let n3 use the role in these ways, one after the other. It is vacant afterwards."""
    session = cluster.session("n3")
    for step in steps.split():
        if step == "forget":
            session.forget("job")
            continue
        session.elect("job", leased=step in ("run", "interrupt"), as_node=PAUSED * (step == "pause"))
        if step == "interrupt":
            session.transfer("job", PAUSED, anew=True)
        session.recall("job")
    cluster.done.clear()


@pytest.mark.parametrize("unseen_by", [(), ("n2",)], ids=["seen", "missed"])
@pytest.mark.parametrize(
    ("steps", "is_requested"),
    [
        ("run", False),
        ("elect run", False),
        ("run pause", False),
        ("run pause pause pause", False),
        ("interrupt", False),
        ("run elect", True),
        ("run elect pause", True),
        ("run forget", True),
        ("pause", True),
    ],
)
def test_a_role_that_a_run_held_last_is_not_requested(with_job, steps, is_requested, unseen_by):
    cluster = with_job(holder=None)
    with cluster.without(*unseen_by):
        use_role(cluster, steps)
    assert manage(cluster, may_be_for_runs=True).actions == ["elect n2"] * is_requested


def test_a_run_that_this_node_has_missed_is_noticed_just_before_the_request(with_job):
    cluster = with_job(holder=None)

    def run_unseen():
        with cluster.without("n2"):
            use_role(cluster, "run")

    cluster.at(1.0, run_unseen)
    assert manage(cluster, may_be_for_runs=True).actions == []


def test_an_explicit_candidate_requests_a_lock(with_job):
    cluster = with_job(holder=None)
    use_role(cluster, "run")
    assert manage(cluster).actions == ["elect n2"]


@pytest.mark.parametrize(("leased", "actions"), [(True, []), (False, ["take from n1 1"])])
def test_a_lock_of_a_dead_node_is_neither_taken_nor_recalled(with_job, leased, actions):
    cluster = with_job(10.0, holder=None)
    cluster.session("n1").elect("job", leased=leased)
    cluster.done.clear()
    assert manage(cluster, until_s=150, may_be_for_runs=True).actions == actions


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


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Returns a function that writes the unit of a job or a service on n2."""
    monkeypatch.setattr(systemd, "FOLDER", str(tmp_path))

    def write(cluster, unit, arguments):
        monkeypatch.setattr(
            installed, "load", lambda environ, **given: cluster.settings("n2")._replace(**given)
        )
        (tmp_path / f"polity-{unit}.service").write_text(f"[Service]\nExecStart=polity {arguments}\n")

    return write


@pytest.mark.parametrize(
    ("unit", "arguments", "is_requested"),
    [
        ("job@job", '"--at=0 3 * * *" -- job tool --namespace=other', False),
        ("service@web", "--role=job -- web.service", False),
        ("service@job", "--role=shop -- job.service", False),
        ("service@web", "--role=web -- web.service", True),
        ("service@job", "--role=job --namespace=other -- job.service", True),
        ("job@job", "--rpc-addr=127.0.0.1:1 -- job true", True),
        ("service@job", "", True),
    ],
    ids=["job", "service", "renamed", "unrelated", "other-namespace", "other-serf", "damaged"],
)
def test_the_role_of_installed_work_is_not_requested(with_job, install, unit, arguments, is_requested):
    cluster = with_job(holder=None)
    install(cluster, unit, arguments)
    assert manage(cluster, may_be_for_runs=True).actions == ["elect n2"] * is_requested


def test_an_explicit_candidate_ignores_the_installed_work(with_job, install):
    cluster = with_job(holder=None)
    install(cluster, "service@job", "--role=shop -- job.service")
    assert manage(cluster).actions == ["elect n2"]


@pytest.mark.parametrize(("role", "releases"), [("job", ["recall n2 1"]), ("shop", [])])
def test_a_held_role_is_released_only_if_the_new_service_needs_it(with_job, install, role, releases):
    cluster = with_job(holder=None)
    cluster.at(20.0, install, cluster, "service@job", f"--role={role} -- job.service")
    assert manage(cluster, may_be_for_runs=True).actions == ["elect n2", *releases]


def record_unseen(cluster):
    with cluster.without("n2"):
        record(cluster, Kind.JOB)


@pytest.mark.parametrize("is_job", [True, False])
def test_a_node_that_was_down_asks_a_quorum_before_it_requests_the_role(with_job, is_job):
    cluster = with_job(holder=None)
    give(cluster, "n1", None, unseen_by=["n2"])
    if is_job:
        record_unseen(cluster)
    assert manage(cluster, may_be_for_runs=True).actions == ([] if is_job else ["elect n2"])


def test_a_holder_that_missed_the_record_releases_the_role(with_job):
    cluster = with_job(holder=None)
    cluster.at(20.0, record_unseen, cluster)
    assert manage(cluster, until_s=120, may_be_for_runs=True).actions == ["elect n2", "recall n2 1"]


def test_the_role_is_requested_only_once_the_voters_have_answered(with_job, monkeypatch):
    cluster, shipped = with_job(holder=None), uses.active_records

    def active_records(*arguments):
        if cluster.now_s < 15:
            raise NoQuorum("no answer")
        return shipped(*arguments)

    monkeypatch.setattr(uses, "active_records", active_records)
    assert 15 < manage(cluster, may_be_for_runs=True).acted_s < 40


def test_a_service_keeps_its_role_while_its_lease_lasts_although_serf_shows_it_as_failed(with_job):
    cluster = with_job(10.0, holder=None)
    holder = cluster.session("n1")
    holder.elect("job", leased=True)
    holder.leases.renew("job", 1, 150, deadline=Deadline(5))
    record(cluster, Kind.SERVICE)
    cluster.done.clear()
    managed = manage(cluster, until_s=250, may_be_for_runs=True)
    assert managed.actions == ["recall n1 1"]
    assert managed.acted_s > 150


def test_only_a_role_that_an_agent_took_is_no_obstacle_to_an_adoption(with_job):
    cluster = with_job(holder="n3")
    assert adoption.Adoption(SPEC).obstacle(cluster.session("n1")) == "n3 holds job"
    give(cluster, None)
    assert manage(cluster, may_be_for_runs=True).actions == ["elect n2"]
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


def test_a_refused_adoption_leaves_the_role_as_it_was_and_can_be_repeated(with_job):
    cluster = with_job(holder=None)
    cluster.session("n2").elect("job", reason=ELECTED_BY_AGENT)
    session = cluster.session("n1")
    with pytest.raises(Unfit, match="keeps running: n2 has acquired the role job"):
        wait_for_release(session, SPEC, 15, print)
    assert not uses.needs_runs(session, "job", Deadline(5))
    cluster.at(cluster.now_s + 5, give, cluster, None)
    wait_for_release(session, SPEC, 15, print)
    assert uses.needs_runs(session, "job", Deadline(5))


def test_injected_bug_an_agent_ignores_the_installed_work(with_job, install, monkeypatch):
    monkeypatch.setattr(manager, "installed_work", lambda *_: ())
    with pytest.raises(AssertionError):
        test_the_role_of_installed_work_is_not_requested(with_job, install, "job@job", "-- job true", False)


@pytest.mark.parametrize(
    ("owner", "name", "check"),
    [
        (
            manager.FailoverManager,
            "_is_left_to_runs",
            partial(test_a_node_that_was_down_asks_a_quorum_before_it_requests_the_role, is_job=True),
        ),
        (
            manager.FailoverManager,
            "_is_left_to_runs",
            test_a_service_keeps_its_role_while_its_lease_lasts_although_serf_shows_it_as_failed,
        ),
        (adoption, "was_won_by_failover", test_only_a_role_that_an_agent_took_is_no_obstacle_to_an_adoption),
    ],
    ids=["stale-ledger", "lease", "adoption"],
)
def test_injected_bug_a_check_is_skipped(with_job, monkeypatch, owner, name, check):
    monkeypatch.setattr(owner, name, lambda *_: False)
    with pytest.raises(AssertionError):
        check(with_job)
