"""A variable that cron lacks cannot make it start an agent without the node's votes."""

import os
from functools import partial

import pytest

from polity_cli.agent.restart import (
    check_keeps_votes,
    check_not_redirected,
    record_redirect,
    record_state_dir,
)
from polity_cli.core.config.environment import load_for_voter
from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration
from tests.support.homes import add_ledger
from tests.support.homes import home as home

pytestmark = pytest.mark.usefixtures("home")


def start(folder, **options):
    record_state_dir(load(**options), add_ledger(folder, options.get("namespace", "polity")))
    return str(folder)


def test_every_command_follows_the_latest_agent_even_beside_a_stale_ledger(home):
    add_ledger(home / ".local/state/polity")
    add_ledger(home / "xdg/polity")
    votes = start(home / "votes")
    for environ in {}, {"XDG_STATE_HOME": f"{home}/xdg"}, {"SERF_RPC_ADDR": "localhost:7373"}:
        assert load(environ=environ).state_dir == load_for_voter(environ)[0] == votes
    assert load(state_dir="/chosen").state_dir == "/chosen"


def test_each_namespace_and_serf_agent_has_its_own_record(home):
    db = start(home / "db", namespace="db")
    other = start(home / "other", rpc_addr="127.0.0.1:7400")
    assert load(namespace="db").state_dir == db
    assert load(rpc_addr="127.0.0.1:7400").state_dir == other
    assert load().state_dir == other, "Serf's port may have changed"
    usual = add_ledger(home / ".local/state/polity")
    assert load().state_dir == usual


def test_a_shell_finds_the_ledger_of_an_agent_that_cron_has_started(home):
    shell = {"XDG_STATE_HOME": f"{home}/xdg"}
    assert load(environ=shell).state_dir == f"{home}/xdg/polity"
    usual = add_ledger(home / ".local/state/polity")
    assert load(environ=shell).state_dir == usual


def test_cron_finds_the_votes_of_a_shell_with_another_home(home, monkeypatch):
    monkeypatch.setenv("HOME", f"{home}/other")
    votes = start(home / "other/.local/state/polity")
    monkeypatch.setenv("HOME", str(home))
    assert load().state_dir == votes


def test_a_renamed_host_finds_its_votes_and_hosts_can_share_a_home(home, monkeypatch):
    first = start(home / "first")
    with monkeypatch.context() as patch:
        patch.setattr(os, "uname", lambda: os.uname_result(("Linux", "other", "", "", "")))
        assert load().state_dir == first
        assert start(home / "second") == load().state_dir
    assert load().state_dir == first


def test_another_directory_is_refused_until_the_votes_are_there(home):
    old = start(home / "old")
    settings = load(state_dir=f"{home}/new")
    with pytest.raises(BadConfiguration, match=f"votes are in {old}"):
        check_keeps_votes(settings, old)
    os.rename(old, settings.state_dir)
    check_keeps_votes(settings, old)


@pytest.mark.parametrize("variable", [("POLITY_NAMESPACE", "db"), ("SERF_RPC_ADDR", "127.0.0.1:7400")])
def test_cron_starts_no_agent_for_a_cluster_that_the_shell_did_not_mean(home, monkeypatch, variable):
    monkeypatch.setenv(*variable)
    record_redirect(load(), load)
    in_cron = load(environ={})
    with pytest.raises(BadConfiguration, match=variable[1]):
        check_not_redirected(in_cron)
    record_state_dir(in_cron, in_cron.state_dir)  # the user has started that agent too
    check_not_redirected(in_cron)


def test_an_option_is_no_redirect():
    record_redirect(load(namespace="db"), partial(load, namespace="db"))
    check_not_redirected(load())


def test_the_shell_reads_the_file_of_cron_unless_it_has_its_own(home):
    shell = {"XDG_CONFIG_HOME": f"{home}/xdg"}
    for folder in home / ".config/polity", home / "xdg/polity":
        folder.mkdir(parents=True)
        (folder / "polity.toml").touch()
        assert load(environ=shell).config == f"{folder}/polity.toml"
