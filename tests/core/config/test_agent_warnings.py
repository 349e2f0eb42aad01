"""`polity agent --detach` warns about the variables that cron lacks, until their settings are saved."""

import os
import re
from functools import partial

import pytest

from polity_cli.core.config import environment
from polity_cli.core.config.agent_warnings import cron_warnings, state_dir_warning
from polity_cli.core.config.settings import load


@pytest.fixture(autouse=True)
def config(tmp_path, monkeypatch):
    """Return the configuration file of an ordinary user who has set no variables."""
    for name in [name for name in os.environ if name.startswith(("POLITY_", "SERF_", "XDG_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(environment, "SYSTEM_CONFIG", "/nonexistent")
    (tmp_path / ".config/polity").mkdir(parents=True)
    return tmp_path / ".config/polity/polity.toml"


def warnings(**options):
    return list(cron_warnings(load(**options), partial(load, **options)))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("XDG_STATE_HOME", '/srv/"my" votes'),
        ("POLITY_STATE_DIR", "relative"),
        ("SERF_RPC_ADDR", "127.0.0.1:7400"),
        ("POLITY_NAMESPACE", "db"),
        ("POLITY_CONFIG", "other.toml"),
    ],
)
def test_the_suggested_line_ends_the_warning(config, tmp_path, monkeypatch, name, value):
    (tmp_path / "other.toml").write_text('state_dir = "/srv/votes"')
    monkeypatch.setenv(name, value)
    (warning,) = warnings()
    assert name in str(warning)
    config.write_text(re.search(r"`(.*)`", warning.hint)[1])
    assert warnings() == []


def test_a_namespace_is_first_suggested_as_an_option_which_leaves_other_clusters_alone(monkeypatch):
    monkeypatch.setenv("POLITY_NAMESPACE", "db")
    assert warnings()[0].hint.startswith("add --namespace db to this command and to its cron lines")
    assert warnings(namespace="db") == []


def test_a_setting_that_the_file_has_is_changed_and_not_repeated(config, monkeypatch):
    config.write_text('state_dir = "/srv/old"')
    monkeypatch.setenv("POLITY_STATE_DIR", "/srv/new")
    assert warnings()[0].hint == f'change the line for state_dir to `state_dir = "/srv/new"` in {config}'
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert warnings()[0].hint.startswith("as root, change")


@pytest.mark.parametrize(("uid", "is_suggested"), [(1000, True), (0, False), (1001, False)])
def test_only_the_users_own_state_directory_is_suggested(uid, is_suggested):
    warning = state_dir_warning(load(), "/srv/votes/polity@n1.log", uid)
    assert ('state_dir = "/srv/votes"' in warning.hint) == is_suggested


def test_variables_without_an_effect_cause_no_warning(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", f"{tmp_path}/.local/state/")
    monkeypatch.setenv("SERF_RPC_ADDR", "localhost:7373")
    monkeypatch.setenv("POLITY_NAMESPACE", "db")
    assert warnings(namespace="web") == []


def test_the_hint_mentions_votes_in_the_directory_of_cron(tmp_path, monkeypatch):
    (tmp_path / ".local/state/polity").mkdir(parents=True)
    (tmp_path / ".local/state/polity/polity@n1.ledger").touch()
    monkeypatch.setenv("POLITY_STATE_DIR", "new")
    assert "already has votes" in warnings()[0].hint


def test_a_user_who_returns_to_the_earlier_votes_is_not_told_to_save_the_mistake(tmp_path):
    usual = tmp_path / ".local/state/polity"
    usual.mkdir(parents=True)
    assert state_dir_warning(load(), "/srv/new/polity@n1.log", 1000).hint.startswith("add the line")
    (usual / "polity@n1.ledger").touch()
    hint = state_dir_warning(load(), "/srv/new/polity@n1.log", 1000).hint
    assert f"in /srv/new by mistake, just restart it in {usual}. Otherwise, add the line" in hint


def test_an_error_in_the_file_of_cron_is_only_a_warning(config, monkeypatch):
    config.write_text("nonsense")
    monkeypatch.setenv("POLITY_CONFIG", "/dev/null")
    assert "cron cannot start the agent" in str(warnings()[0])
