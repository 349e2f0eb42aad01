"""When the failover service of node n2 exits, how it retries, and its lock."""

import pytest

from polity_cli.errors import BadConfiguration, NotFounded, SerfAuthError, SerfTimeout, SerfUnreachable
from polity_cli.roles.failover.service import lock_failover
from tests.roles.failover.managing import manage


@pytest.mark.parametrize("method", ["run_once", "run_after_event"])
def test_the_service_exits_when_the_roles_are_settled(with_job, method):
    held = manage(with_job(), method)
    assert (held.actions, held.ended_s < 2.0) == ([], True)
    taken = manage(with_job(0.0), method, takeover_delay=15.0)
    assert taken.actions == ["take from n1 1"]
    assert 15.0 <= taken.ended_s < 17.0
    cluster = with_job(0.0)
    cluster.at(10.0, cluster.revive, "n1")
    back = manage(cluster, method, takeover_delay=15.0)
    assert (back.actions, back.ended_s < 11.0) == ([], True)


def test_the_service_never_bootstraps_a_cluster(with_job):
    assert manage(with_job(holder=None, voters=0)).actions == []
    with pytest.raises(NotFounded):
        manage(with_job(holder=None, voters=0), "run_once")
    assert manage(with_job(holder=None, voters=0), "run_after_event").ended_s < 3.0


def test_one_process_at_a_time_manages_the_roles_of_a_node(with_job, tmp_path):
    lock = lock_failover(str(tmp_path), "polity", "n2")
    assert manage(with_job(holder=None), "run_once").actions == []
    assert manage(with_job(holder=None), "run_after_event").ended_s < 5.0
    assert manage(with_job(holder=None), until_s=5.0).actions == []
    lock.close()
    assert manage(with_job(holder=None), "run_once").actions == ["elect n2"]


def test_a_hook_process_waits_for_one_that_may_be_exiting(with_job, tmp_path):
    cluster = with_job(holder=None)
    cluster.at(0.1, lock_failover(str(tmp_path), "polity", "n2").close)
    assert manage(cluster, "run_after_event").actions == ["elect n2"]


def test_a_hook_process_retries_while_the_serf_agent_is_slow(with_job):
    """There may be no other event."""
    cluster = with_job(0.0)
    cluster.serf_errors += [SerfTimeout("the Serf agent does not answer")] * 3
    managed = manage(cluster, "run_after_event", is_settled=True, takeover_delay=2)
    assert managed.actions == ["take from n1 1"]
    assert managed.log[0] == "cannot manage failover (1 failures in a row): the Serf agent does not answer"


@pytest.mark.parametrize("error", [SerfAuthError("a token is required"), BadConfiguration("no directory")])
def test_a_hook_process_exits_on_a_permanent_error(with_job, error):
    """Each event starts another one, and they must not accumulate."""
    cluster = with_job()
    cluster.serf_errors += [error] * 100
    managed = manage(cluster, "run_after_event")
    assert (managed.ended_s, managed.log) == (
        0.0,
        [f"cannot manage failover (1 failures in a row): {error}"],
    )


def test_a_hook_process_exits_with_the_serf_agent(with_job):
    """The agent's first event after a restart starts another process."""
    cluster = with_job(0.0)
    cluster.at(20.0, cluster.serf_errors.extend, [SerfUnreachable("no Serf agent answers")] * 100)
    managed = manage(cluster, "run_after_event", takeover_delay=30)
    assert managed.actions == []
    assert 20.0 <= managed.ended_s < 21.0
