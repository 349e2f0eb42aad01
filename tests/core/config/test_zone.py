"""Where a node's zone comes from, and which names are valid."""

import pytest

from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration, BadInput


def test_the_option_overrides_the_variable_which_overrides_the_file(tmp_path):
    (path := tmp_path / "polity.toml").write_text('zone = "Uocm:PHX-AD-1"')
    assert load(config=str(path), environ={}).zone == "Uocm:PHX-AD-1"
    assert load(config=str(path), environ={"POLITY_ZONE": "2"}).zone == "2"
    assert load(config=str(path), environ={"POLITY_ZONE": "2"}, zone="eu-west-1a").zone == "eu-west-1a"


@pytest.mark.parametrize("name", ["a,b=c", "<title>404 Not Found</title>", "z" * 64])
def test_an_invalid_name_is_rejected(tmp_path, name):
    with pytest.raises(BadInput, match="not a valid zone name"):
        load(zone=name, environ={})
    (path := tmp_path / "polity.toml").write_text(f'zone = "{name}"')
    with pytest.raises(BadConfiguration, match=r"polity\.toml.*not a valid zone name"):
        load(config=str(path), environ={})
