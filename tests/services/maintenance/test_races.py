"""Commands that race with another command, or follow a killed one. n1 runs the service db."""

from functools import partial

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.endings import ending_of
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import uses
from polity_cli.core.operations.drains import is_drained
from polity_cli.errors import BadInput, OutcomeUnknown, Pinned
from polity_cli.roles.run import pins
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.pause import Pause
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.services.maintenance.transfer import Transfer, TransferRequest
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop

LOCK = lock_of("db")


@pytest.fixture
def cluster(simulated):
    made = simulated(3)
    n1 = made.session("n1")
    uses.record(n1, "db", RoleUse(Kind.SERVICE, 1), n1.elect("db", leased=True).tenure, operation_deadline())
    with n1.changing_work_locks():
        n1.elect(LOCK, leased=True)
    return made


def pin(cluster):
    n3 = cluster.session("n3")
    pins.pin(n3, LOCK, n3.tenure_of(LOCK), "", operation_deadline())


def drain(cluster, *, force=False):
    Drain("n1", "", force=force).run(RetryLoop(cluster.client("n2").session, Deadline(60), Stop(), print))


@pytest.mark.parametrize("force", [False, True])
def test_a_drain_that_loses_a_race_with_a_pin_leaves_the_node_undrained(cluster, force):
    cluster.before("elect", pin, cluster)
    with pytest.raises(Pinned, match="n1 is not drained: db is pinned"):
        drain(cluster, force=force)
    assert not is_drained(cluster.session("n2"), "n1", operation_deadline())


def test_a_refused_drain_leaves_an_earlier_drain_in_effect(cluster):
    n1 = cluster.session("n1")
    n1.elect(mark_of("n1"))
    pin(cluster)
    before = n1.holders()
    with pytest.raises(Pinned, match="n1 is drained, but must stay up"):
        drain(cluster)
    assert n1.holders() == before


def transfer_beside_a_pin(cluster):
    n2 = cluster.session("n2")
    cluster.before("transfer", pin, cluster)
    return unless_pinned(n2, partial(n2.transfer, to="n2"), to="n2")(
        "db", deadline=operation_deadline(), retry=False
    )


def test_a_transfer_is_refused_if_the_holder_obeys_a_late_pin(cluster):
    cluster.at(cluster.now_s + 3, cluster.session("n1").transfer, "db", "n1")
    with pytest.raises(Pinned):
        transfer_beside_a_pin(cluster)


def test_a_transfer_succeeds_if_the_pin_comes_too_late_for_the_holder(cluster):
    n1 = cluster.session("n1")
    cluster.at(cluster.now_s + 3, n1.recall, LOCK)
    with n1.changing_work_locks():
        assert transfer_beside_a_pin(cluster).verdict is Verdict.TRANSFERRED


def test_a_transfer_racing_with_a_pin_is_unknown_while_the_holder_is_unreachable(cluster):
    with pytest.raises(OutcomeUnknown):
        transfer_beside_a_pin(cluster)


def test_a_service_that_is_moving_needs_a_standby_too(cluster):
    n1 = cluster.session("n1")
    n1.transfer("db", "n2", anew=True)
    with pytest.raises(BadInput, match="n3 is not a standby for db"):
        Transfer(TransferRequest("n3")).attempt(n1, "db", deadline=operation_deadline())


def test_a_repeated_forget_frees_the_name(cluster):
    n1 = cluster.session("n1")
    n1.recall("db")
    n1.forget("db")
    uses.forget(n1, "db", deadline=operation_deadline(), retry=False, reason="")
    assert uses.read(n1, "db", operation_deadline()) is None


@pytest.mark.parametrize("reason", ["", "the NAS is being replaced"])
def test_a_pause_records_that_a_job_has_died_whatever_its_reason(cluster, reason):
    n1 = cluster.session("n1")
    n1.elect("backup", leased=True, slot="1")
    n1.leases.renew("backup", 1, 2, deadline=operation_deadline())
    cluster.sleep(5)
    client = cluster.client("n2")
    Pause("backup", 1, reason, force=False).run(
        RetryLoop(client.session, Deadline(60), Stop(), print), client
    )
    stored = n1.tenures("backup")[0].reason
    assert ending_of(stored).calls_for_retry
    assert stored.endswith(reason)
