"""Relative paths and home directories in settings."""

import os

import pytest

from polity_cli.core.config import environment, settings


def test_paths_in_the_file_are_relative_to_the_home_or_to_the_file(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/me")
    monkeypatch.chdir(tmp_path)
    folder = tmp_path / "etc"
    folder.mkdir()
    (folder / "token").write_text("secret")
    config = folder / "polity.toml"
    config.write_text('state_dir = "~/polity"\nrpc_auth_file = "token"')
    loaded = settings.load(config="etc/polity.toml", environ={})
    assert (loaded.state_dir, loaded.rpc_auth) == ("/home/me/polity", "secret")
    assert environment.load_for_voter({"POLITY_CONFIG": str(config)})[0] == "/home/me/polity"
    assert environment.load_for_voter({"POLITY_STATE_DIR": "~/x", "POLITY_NAMESPACE": "a"})[0] == "/home/me/x"
    for written in ("$HOME/polity", "${HOME}/polity", " ~/polity "):
        config.write_text(f'state_dir = "{written}"')
        assert settings.load(config=str(config), environ={}).state_dir == "/home/me/polity"
    config.write_text('state_dir = "polity"')
    assert settings.load(config=str(config), environ={}).state_dir == str(folder / "polity")
    config.write_text('[watch]\nwebhook = "https://example.org/"\nsecret_file = "secret"')
    assert settings.load(config=str(config), environ={}).watch.secret_file == str(folder / "secret")


def test_options_and_variables_expand_the_home_directory(tmp_path, monkeypatch):
    """No shell expands the `~` in `--config=~/polity.toml`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "polity.toml").write_text('namespace = "team"')
    (tmp_path / "token").write_text("secret")
    environ = {
        "POLITY_CONFIG": "~/polity.toml",
        "POLITY_RPC_AUTH_FILE": "$HOME/token",
        "POLITY_STATE_DIR": "~/x",
    }
    options = {"config": "~/polity.toml", "rpc_auth_file": "~/token", "state_dir": "~/x"}
    for loaded in (settings.load(environ=environ), settings.load(**options, environ={})):
        assert (loaded.namespace, loaded.rpc_auth, loaded.state_dir) == ("team", "secret", f"{tmp_path}/x")


@pytest.mark.parametrize("written", ["~/polity", "polity"])
def test_a_ledger_that_an_earlier_version_put_into_the_current_folder_is_found(
    tmp_path, monkeypatch, written
):
    monkeypatch.chdir(tmp_path)
    os.makedirs(written)
    (tmp_path / written / "polity@n1.ledger").touch()
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "polity.toml").write_text(f'state_dir = "{written}"')
    assert settings.load(config="etc/polity.toml", environ={}).state_dir == written
    assert environment.load_for_voter({"POLITY_CONFIG": "etc/polity.toml"})[0] == written
