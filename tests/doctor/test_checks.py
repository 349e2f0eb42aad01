"""`polity doctor` on a partly renamed node, which several of its checks detect."""

import pytest

from polity_cli.devcluster import DevNode, wait_for
from tests.doctor.on_nodes import TIMEOUT_S, configure, found, three_agents
from tests.real.cluster.commands import OK, UNFIT, ask


def rename_ledger(node: DevNode, before: str, after: str) -> None:
    for file in node.state_dir.glob(f"polity@{before}.ledger*"):
        file.rename(file.with_name(file.name.replace(before, after)))


@pytest.mark.slow
def test_a_renamed_node_is_told_how_to_remain_a_voter(cluster):
    n1, _, n3 = three_agents(cluster)
    n3.leave()
    configure(n3, '"node_name": "n3"', '"node_name": "db3"')
    n3.start()
    wait_for(lambda: n1.members().get("db3") == "alive", TIMEOUT_S, "n1 to see db3")
    advice = "`polity voters replace n3 db3`"

    def enrolment() -> str:
        return found(ask(n3, "doctor"), "enrolment")["advice"]

    wait_for(lambda: advice in enrolment(), TIMEOUT_S, "the advice", seen=enrolment)
    n3.kill_voter()
    for file in n3.state_dir.glob("polity@db3.ledger*"):
        file.unlink()
    rename_ledger(n3, "n3", "db3")
    refused = ask(n3, "doctor")
    assert refused.code == UNFIT
    assert "rename the file back to polity@n3.ledger" in found(refused, "ledger")["advice"]
    assert advice in found(refused, "ledger")["advice"]
    # Do what it says.
    rename_ledger(n3, "db3", "n3")
    n3.start_voter()
    wait_for(lambda: ask(n3, "voters", "replace", "n3", "db3").code == OK, TIMEOUT_S, "db3 to replace n3")
    assert ask(n3, "doctor").code == OK
