"""How a held role is confirmed and released."""

from pathlib import Path

import pytest

from polity_cli.core.consensus.messages import Accept, Prepare, Read, Renew
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.roles.run.spec import Bounds
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.roles.run.specs import held_role


@pytest.mark.parametrize(("lost_at", "error"), [(Prepare, NoQuorum), (Accept, OutcomeUnknown)])
def test_no_command_starts_for_a_slot_that_no_quorum_has_confirmed(simulated, tmp_path, lost_at, error):
    cluster = simulated(3)
    won = cluster.session("n1").elect("job", slot="2026-W10", leaves_slot_free=True).tenure
    held = held_role(tmp_path, slot="2026-W10")._replace(tenure=won)
    cluster.sent.clear()
    cluster.on_ask = lambda message: isinstance(message, lost_at) and cluster.kill("n2", "n3")
    with pytest.raises(error):
        held.use_slot(cluster.session("n1"), Deadline(1.0))
    assert isinstance(cluster.sent[0], Renew)


def test_a_later_term_of_the_same_node_belongs_to_another_run(tmp_path):
    held = held_role(tmp_path)
    assert held.is_held_in(held.tenure)
    assert not held.is_held_in(held.tenure._replace(term=9))
    assert not held.is_held_in(held.tenure._replace(holder="n2"))


def test_the_run_file_records_the_role_until_it_is_released(simulated, tmp_path):
    cluster = simulated(3)
    won = cluster.session("n1").elect("job").tenure
    held = held_role(tmp_path)._replace(client=cluster.client("n1"), voter_list=cluster.record, tenure=won)
    held.lock.write("job", 1)
    with cluster.without("n2", "n3"), pytest.raises(NoQuorum):
        held.release(released=True, reason="")
    assert held.lock.read() == ("job", 1)
    assert held.release(released=True, reason="")
    assert held.lock.read() is None


def test_the_run_file_records_no_term_if_processes_survive(tmp_path):
    """A later run would conclude from a term that the command has ended."""
    held = held_role(tmp_path)
    held.lock.write("job", 7)
    held.note_survivors()
    assert held.lock.read() == ("job", 0)


def test_a_node_without_a_voter_gets_no_ledger_from_a_run(tmp_path):
    held = held_role(tmp_path)
    held.note_end()
    assert not Path(ledger_path(str(tmp_path), "polity", "n1")).exists()


def test_the_lease_is_renewed_before_the_holder_is_queried(simulated, tmp_path):
    """In the other order, the next holder could ask for leases in between and not see this one."""
    cluster, held = simulated(3), held_role(tmp_path)
    assert held.confirm(cluster.session("n1"), Deadline(1.0)) == VACANT
    renew, read = cluster.sent
    assert (renew.role, renew.term, renew.lasts_s, type(read)) == ("job", 7, 51, Read)
    cluster.before("who", cluster.kill, "n2", "n3")
    with pytest.raises(NoQuorum):
        held.confirm(cluster.session("n1"), Deadline(1.0))


def test_a_job_queries_only_its_own_cluster(simulated, tmp_path):
    cluster = simulated(3, 4)
    cluster.bootstrap_another("n4")
    held = held_role(tmp_path)._replace(client=cluster.client("n1"), voter_list=cluster.record)
    with held.session(1.0, Stop()) as session:
        assert held.confirm(session, Deadline(1.0)) == VACANT


@pytest.mark.parametrize("lost", [Renew, Read])
def test_a_lost_message_uses_little_of_a_short_grace_period(simulated, tmp_path, lost):
    cluster = simulated(3)
    held = held_role(tmp_path, bounds=Bounds.of_lease(2))
    held = held._replace(client=cluster.client("n1"), voter_list=cluster.record)
    sent_s = []

    def lose_all(message):
        if isinstance(message, lost):
            sent_s.append(cluster.now_s)
            cluster.kill("n1", "n2", "n3")

    cluster.on_ask = lose_all
    with held.session(1.0, Stop()) as session, pytest.raises(NoQuorum):
        held.confirm(session, Deadline(1.0))
    assert sent_s[1] - sent_s[0] < 0.35
