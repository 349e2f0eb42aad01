"""What a drain and a rebalance say of a role that no standby would take over."""

from polity_cli.maintenance.standbys import Standbys


def test_a_watch_of_one_node_says_nothing_of_other_standbys():
    assert Standbys("web").obstacle == "has no other standby"
    assert Standbys("web", only="n2").obstacle == "has no standby on n2"
