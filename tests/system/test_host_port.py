import pytest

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
