"""Where the RPC token of a protected node is found, and how hints pass it to `serf`."""

import os
from pathlib import Path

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


@pytest.mark.parametrize(
    ("own", "same", "other"),
    [
        ("", "localhost", "127.0.0.1:8373"),
        ("", "127.0.0.1:7373", "192.0.2.1:7373"),
        ("127.0.0.1:8373", "localhost:8373", "127.0.0.1:7373"),
        ("0.0.0.0:7373", "127.0.0.1:7373", "127.0.0.1:8373"),
    ],
)
def test_the_created_token_belongs_to_one_serf_and_a_named_token_to_any(files, tmp_path, own, same, other):
    token, _, config = files
    address = f'rpc_addr = "{own}"\n' if own else ""
    Path(config).write_text(f'{address}rpc_user = "root"\nrpc_auth_file = "{token}"\n')
    (second := tmp_path / "second.toml").touch()

    def sent(config=config, environ=None, **options):
        loaded = settings.load(config=config, environ=environ or {}, **options)
        return loaded.rpc_auth, loaded.rpc_user

    assert sent() == sent(rpc_addr=same) == ("secret", "root")
    assert sent(str(second), rpc_addr=same) == ("secret", None)
    assert sent(rpc_addr=other) == sent(environ={"SERF_RPC_ADDR": other}) == (None, None)
    assert sent(str(second), rpc_addr=other) == (None, None)
    assert sent(rpc_addr=other, rpc_auth_file=str(token)) == ("secret", None)
    assert sent(rpc_addr=other, environ={"SERF_RPC_AUTH": "mine"}) == ("mine", None)

    (tmp_path / "mine").write_text("mine")
    Path(config).write_text(f'{address}rpc_auth_file = "mine"\n')
    assert sent(rpc_addr=other) == ("mine", None)


def test_a_users_file_can_name_the_token_of_a_second_serf(files, tmp_path, monkeypatch):
    token, _, config = files
    Path(config).write_text(f'rpc_auth_file = "{token}"\n')
    (tmp_path / "mine").write_text("mine")
    (own := tmp_path / "own.toml").write_text('rpc_addr = "127.0.0.1:8373"\nrpc_auth_file = "mine"\n')
    monkeypatch.setattr(settings, "config_paths", lambda *_: (config, str(own)))
    assert settings.load(environ={}).rpc_auth == "mine"
    assert settings.load(rpc_addr="localhost:7373", environ={}).rpc_auth == "secret"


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
