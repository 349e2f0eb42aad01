import pytest

from polity_cli.core.transport.port import Node
from polity_cli.system.host_port import split_port


@pytest.mark.parametrize(
    ("address", "parts"),
    [
        ("db1:7946", ("db1", "7946")),
        ("db1", ("db1", "")),
        ("[fd00::1]:7946", ("fd00::1", "7946")),
        ("[fd00::1]", ("fd00::1", "")),
        ("fd00::1", ("fd00::1", "")),
        ("", ("", "")),
    ],
)
def test_an_address_is_split(address, parts):
    assert split_port(address) == parts


@pytest.mark.parametrize("host", ["10.0.0.1", "fd00::1", "fd00::", "2001:db8:1:2:3:4:5:6"])
def test_the_address_of_a_node_has_a_port_but_no_brackets(host):
    assert Node("db1", "alive", True, f"{host}:7946").host == host
