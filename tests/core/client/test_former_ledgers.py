"""A renamed host neither bootstraps by itself nor advises a rescue. Every other machine does as before."""

import pytest

from polity_cli.core.client import former_ledgers
from polity_cli.core.client.lost_majority import rescue_advice
from polity_cli.core.membership.auto_bootstrap import bootstrap_or_join, second_cluster_error
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.operations.existing_cluster import ExistingCluster
from polity_cli.core.voter.identity import Identity
from polity_cli.errors import FoundingRefused, NotFounded
from polity_cli.system import locks
from polity_cli.system.clock import Deadline
from tests.core.voter.marks import hardware as hardware
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.memory_ledger import MemoryLedger

OLD, NEW = {"host": "n5"}, {"host": "n1"}


@pytest.fixture
def restart(scripted_group, hardware):
    """Run the voter n5 with each set of identifiers but the last, with which it restarts as n1."""

    def restart(*boots):
        group = scripted_group(0, 5)
        group.tags = {node: {"expects": 0} for node in group.voters()}
        group.record = group.bootstrap_another("n5")
        for identifiers in boots[:-1]:
            hardware(**identifiers)
            Identity(group.folder, "polity", "n5").follow()
        hardware(**boots[-1])
        group.kill("n5")
        group.status["n5"] = None
        return group

    return restart


def bootstraps(group, function=bootstrap_or_join):
    return function(group.session("n1"), deadline=Deadline(15))[1]


@pytest.mark.parametrize(
    "boots",
    [
        pytest.param([OLD, NEW], id="at a reboot"),
        pytest.param([OLD, NEW, NEW], id="while the agent was running"),
        pytest.param([{"host": "n5.example.com"}, {"host": "n1.example.com"}], id="short node names"),
        pytest.param([OLD, OLD], id="the host name is restored, or only node_name has changed"),
        pytest.param([OLD, {"host": "other"}], id="a new host name and another node_name"),
    ],
)
def test_a_renamed_host_bootstraps_only_on_request(restart, boots):
    group = restart(*boots)
    with pytest.raises(FoundingRefused, match=r"polity@n5\.ledger") as refusal:
        bootstraps(group)
    assert "restore the old name" in refusal.value.hint
    assert "Never give a copy of n5 that name" in refusal.value.hint
    assert "`polity found`" in refusal.value.hint
    assert bootstraps(group, bootstrap_cluster)
    assert not bootstraps(group)


@pytest.mark.parametrize(
    "boots",
    [
        pytest.param([OLD | {"mounted": "hostname"}, NEW], id="containers with a volume"),
        pytest.param([OLD | {"machine_id": ""}, NEW], id="no machine ID"),
        pytest.param([OLD, NEW | {"machine_id": "b" * 32}], id="a clone with a new machine ID"),
        pytest.param([OLD, NEW | {"card": "52:54:00:00:00:02"}], id="a clone with a new interface"),
        pytest.param([NEW, NEW], id="two nodes, of which the new one has the host's name"),
    ],
)
def test_other_machines_bootstrap(restart, boots):
    assert bootstraps(restart(*boots))


def test_a_host_that_was_renamed_before_its_first_bootstrap_bootstraps(restart):
    group = restart(OLD, NEW)
    group.ledger("n5").me = MemoryLedger(b"unused--").me
    assert bootstraps(group)


def test_a_ledger_that_another_agent_still_uses_is_no_obstacle(restart):
    group = restart(OLD, NEW)
    with open(locks.acquire(f"{group.folder}/polity@n5.serf")):
        assert bootstraps(group)


@pytest.mark.parametrize(("card", "found"), [("52:54:00:00:00:01", 1), (None, 0)])
def test_on_a_network_file_system_the_machine_id_is_not_enough(restart, monkeypatch, card, found):
    group = restart(OLD | {"card": card}, NEW)
    monkeypatch.setattr(former_ledgers, "is_on_network", lambda path: True)
    assert len(former_ledgers.former_ledgers(group.session("n1"))) == found


def test_a_renamed_host_joins_the_cluster_that_a_non_voter_knows(restart):
    group = restart(OLD, NEW)
    group.tags["n4"] = {"votes": False, "auto": "", "expects": 0}
    group.enter(group.record, "n4")
    assert bootstrap_or_join(group.session("n1"), deadline=Deadline(15)) == (group.record, False)


def test_a_read_reports_the_old_ledger_too(restart):
    with pytest.raises(NotFounded) as error, restart(OLD, NEW).client("n1").session() as session:
        session.voter_list()
    assert "polity@n5.ledger" in error.value.hint


@pytest.mark.parametrize(
    ("now", "has_ledger"), [(NEW, True), (OLD, True), (NEW | {"machine_id": "b" * 32}, False)]
)
def test_a_lost_voters_ledger_changes_the_advice_unless_it_was_cloned(restart, now, has_ledger):
    group = restart(OLD, now)
    session = group.session("n1")
    refusal = second_cluster_error(ExistingCluster(("n4",), group.record), session)
    for advice in (rescue_advice(session, group.record), refusal.hint):
        assert ("polity@n5.ledger" in advice, "voters rescue" in advice) == (has_ledger, not has_ledger)
    assert "voters rescue" in rescue_advice(session, group.record_of(["n2", "n3", "n4"]))
