"""A user's configuration file adds to the system's."""

import os
import pwd

import pytest

from polity_cli.core.config import environment
from polity_cli.core.config.agent_target import target_of_command
from polity_cli.core.config.environment import load_for_voter
from polity_cli.core.config.settings import is_candidate, load
from polity_cli.core.voter.serf_handlers import event_handlers
from polity_cli.doctor.configuration import check_ignored_settings
from polity_cli.errors import BadConfiguration
from tests.support.homes import config_files as config_files
from tests.support.homes import home as home

ONLY_IF = '[roles.web]\nonly_if = ["false"]\n'


@pytest.fixture
def as_root(home, monkeypatch):
    """Act as root, whose home in the user database is `home`."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)


def test_a_file_with_only_comments_changes_nothing(config_files):
    config_files(None, f'namespace = "db"\nrpc_addr = "127.0.0.1:1"\n{ONLY_IF}')
    before = load()
    files = config_files("# namespace = 'polity'", None)
    assert load() == before._replace(config_files=files)
    assert load_for_voter()[1] == "db"


def test_a_users_table_replaces_the_whole_table_of_that_name(config_files):
    system = '[voters]\nmax_voters = 7\n[roles."caf\u00e9"]\ntakeover_delay = 1\n[direct]\nenabled = false\n'
    config_files(system + ONLY_IF, '[voters]\ntend_every_s = 1\n[roles."cafe\u0301"]\npriority = 2\n')
    settings = load()
    assert (settings.reconcile.max_voters, settings.reconcile.tend_every_s) == (5, 1)
    assert not settings.direct.enabled
    assert settings.failover_of("web").only_if == ("false",)
    assert settings.failover_of("caf\u00e9").priority == 2
    assert settings.failover_roles == ()
    assert not is_candidate("caf\u00e9")


def test_the_systems_file_selects_the_node_and_doctor_says_so(config_files):
    text = 'rpc_addr = "{0}:1"\nrpc_user = "{0}"\nstate_dir = "/{0}"\nnamespace = "{0}"\nzone = "{0}"\n'
    _, own = config_files(text.format("a"), text.format("b"))
    found = load()
    assert (found.rpc_addr, found.rpc_user, found.state_dir, found.namespace) == ("a:1", "a", "/a", "a")
    assert found.zone == "b"
    (finding,) = check_ignored_settings(None)
    assert f"rpc_addr, rpc_user, state_dir, namespace in {own}" in finding.text
    config_files(None, text.format("a"))
    assert not list(check_ignored_settings(None))


def test_a_relative_path_starts_at_its_own_file(config_files):
    files = config_files(
        'state_dir = "votes"\n[notify]\nurl_file = "url"',
        '[watch]\nwebhook = "https://example.org/"\nsecret_file = "secret"',
    )
    system, own = map(os.path.dirname, files)
    settings = load()
    assert (settings.state_dir, settings.notify.url_file) == (f"{system}/votes", f"{system}/url")
    assert settings.watch.secret_file == f"{own}/secret"


@pytest.mark.parametrize(
    "text",
    [
        "typo = 1",
        'zone = "a b"',
        'log_level = "loud"',
        "[voters]\nmax_voters = 1",
        "[http]\nlisten = 1",
        "[direct]\nenabled = 1",
        "[watch]\nexec = 1",
        "[notify]\nurl = 1",
        "[roles.db]\npriority = -1",
    ],
)
@pytest.mark.parametrize("index", [0, 1], ids=["system", "user"])
def test_an_error_names_its_file(config_files, text, index):
    files = config_files(*((ONLY_IF, text) if index else (text, ONLY_IF)))
    with pytest.raises(BadConfiguration, match=f"in {files[index]}, line"):
        load()


def test_a_named_file_is_the_only_one(config_files):
    _, own = config_files('zone = "a"', ONLY_IF)
    assert load(config=own).zone == load(environ={"POLITY_CONFIG": own}).zone == ""


def test_a_link_to_the_systems_file_adds_nothing(config_files):
    system, own = config_files('zone = "a"', None)
    os.symlink(system, own)
    assert load().config_files == (system,)


def test_a_table_in_the_systems_file_does_not_hide_roots_token(config_files, as_root, home):
    (home / "token").write_text("secret")
    files = config_files("[roles.backup]\npriority = 1", f'rpc_auth_file = "{home}/token"\n{ONLY_IF}')
    settings = load()
    assert (settings.config_files, settings.rpc_auth) == (files, "secret")
    assert [policy.role for policy in settings.roles] == ["backup", "web"]
    assert not list(check_ignored_settings(None))


@pytest.mark.parametrize(("variable", "value"), [("HOME", "ann"), ("XDG_CONFIG_HOME", "ann/.config")])
@pytest.mark.parametrize("own_text", [None, ""], ids=["no file", "a file"])
def test_root_adds_no_other_users_file_to_the_systems(
    config_files, as_root, home, monkeypatch, variable, value, own_text
):
    (anns := home / "ann/.config/polity/polity.toml").parent.mkdir(parents=True)
    anns.write_text(ONLY_IF)
    monkeypatch.setenv(variable, str(home / value))
    assert load().config_files == (str(anns),)
    files = config_files("", own_text)
    assert load().config_files == (files[:1] if own_text is None else files)


def test_root_needs_no_entry_in_the_user_database(monkeypatch):
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert environment.root_config_path() == "/root/.config/polity/polity.toml"


def test_a_unit_of_root_has_both_files(config_files, home):
    config_files('namespace = "db"', 'rpc_addr = "127.0.0.1:1"')
    environ = {"HOME": "/root", "XDG_CONFIG_HOME": "/nonexistent"}
    assert target_of_command(["polity", "agent"], environ, "/") == ("db", "127.0.0.1", 1)


def test_the_unit_of_another_user_has_both_files(config_files, home, monkeypatch):
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    config_files('namespace = "db"', 'rpc_addr = "127.0.0.1:1"')
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert target_of_command(["polity", "agent"], {"HOME": str(home)}, "/") == ("db", "127.0.0.1", 1)


def test_the_hook_reads_both_files_whatever_its_home_is(config_files, monkeypatch):
    files = config_files("[roles.db]", ONLY_IF)
    name, value = event_handlers(load())[1].split()[0].split("=")[1:]
    monkeypatch.setenv("HOME", "/nonexistent")
    assert environment.config_paths(None, {name: value}) == files
