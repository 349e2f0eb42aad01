"""What a drain and a rebalance say of a role that no standby would take over."""

from polity_cli.services.maintenance.confirmation import StandbyConfirmation


def test_a_check_of_one_node_does_not_mention_other_standbys():
    assert StandbyConfirmation("web").obstacle == "has no other standby"
    assert StandbyConfirmation("web", only="n2").obstacle == "has no standby on n2"
