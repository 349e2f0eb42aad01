"""Where the RPC token of a protected node is found, and how hints pass it to `serf`."""

import os

import click
import pytest

from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.core.config import settings


@pytest.fixture
def files(tmp_path, monkeypatch):
    """The token, its copy for the event handlers, and a configuration file that mentions neither."""
    token, environment, config = (tmp_path / name for name in ("rpc-token", "polity.env", "polity.toml"))
    token.write_text("secret\n")
    environment.touch()
    config.touch()
    monkeypatch.setattr(settings, "_PROTECTION_FILES", (str(token), str(environment)))
    return token, environment, str(config)


def test_the_token_is_found_without_a_setting_but_sent_to_no_other_serf(files):
    _, environment, config = files
    assert settings.load(config=config, environ={}).rpc_auth == "secret"
    assert settings.load(config=config, rpc_addr="127.0.0.1:1", environ={}).rpc_auth is None
    assert settings.load(config=os.devnull, environ={}).rpc_auth is None
    environment.unlink()
    assert settings.load(config=config, environ={}).rpc_auth is None


def test_a_hint_passes_the_token_to_serf_unless_it_inherits_one(files, monkeypatch):
    token, _, config = files
    for name in ("SERF_RPC_ADDR", "SERF_RPC_AUTH", "POLITY_RPC_AUTH_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("POLITY_CONFIG", config)
    hint = "run `serf keygen`, `{}serf members` and `polity voters`".format
    with click.Context(click.Command("doctor")):
        assert with_same_location(hint("")) == hint(f"SERF_RPC_AUTH=$(cat <{token}) ")
        monkeypatch.setenv("SERF_RPC_AUTH", "secret")
        assert with_same_location(hint("")) == hint("")
