"""A failover process of an earlier version loads the settings by this name before it replaces itself."""

from __future__ import annotations

import pytest

from polity_cli import settings
from polity_cli.errors import BadConfiguration


def test_a_configuration_that_this_version_refuses_fails_the_check(tmp_path, monkeypatch):
    """The old process then goes on, and does not replace itself by one that would end at once."""
    config = tmp_path / "polity.toml"
    config.write_text("colour = 'red'")
    monkeypatch.setenv("POLITY_CONFIG", str(config))
    with pytest.raises(BadConfiguration, match="colour"):
        settings.load()
