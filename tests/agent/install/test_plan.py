"""After an installation, the agent and the user's own cron entries have the settings of the shell."""

import os
from functools import partial

import pytest

from polity_cli.agent.install import existing, saved_settings
from polity_cli.agent.install.command import AgentCommand, arguments_of
from polity_cli.agent.install.crontab import Crontab
from polity_cli.agent.install.plan import plan_installation, wanted_command
from polity_cli.agent.install.saved_settings import apply_change
from polity_cli.agent.restart import record_redirect, record_state_dir
from polity_cli.core.config.settings import load
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.schedulers.cron import cron_daemon
from tests.support.homes import add_ledger
from tests.support.homes import config_files as config_files
from tests.support.homes import home as home

SERF = {"SERF_RPC_ADDR": "127.0.0.1:7400", "SERF_RPC_AUTH": "secret"}


class Node:
    """Plans and saves installations, with a crontab in memory and without an agent."""

    def __init__(self, home):
        self.crontab = ""
        self.config = home / ".config/polity/polity.toml"
        self.config.parent.mkdir(parents=True)

    def install(self, environ=None, running=None, **options):
        request = AgentCommand(options, environ or {})
        installed = existing.find_installation(request)
        plan = plan_installation(request, wanted_command(request, installed), installed, running)
        record_state_dir(plan.settings, plan.settings.state_dir)
        apply_change(plan.change)
        words = ["polity", "agent", *arguments_of(plan.options), "--detach"]
        self.crontab = installed.crontab.with_agent(installed.entries, words)
        return " ".join(arguments_of(plan.options))

    def agents(self):
        return [essentials(entry.command.settings()) for entry in Crontab(self.crontab).entries[::2]]


def essentials(settings):
    return settings.rpc_addr, settings.rpc_auth, settings.state_dir, settings.namespace


@pytest.fixture
def node(home, monkeypatch):
    made = Node(home)
    monkeypatch.setattr(existing, "read_crontab", lambda: made.crontab)
    return made


@pytest.mark.parametrize(
    "old", [None, 'rpc_addr = "127.0.0.1:1"\nstate_dir = "old"\n[roles.a]\npriority = 1\n']
)
@pytest.mark.parametrize(
    "shell",
    [
        SERF,
        SERF | {"XDG_STATE_HOME": "HOME/state", "XDG_CONFIG_HOME": "HOME/empty"},
        SERF | {"POLITY_STATE_DIR": "HOME/state", "POLITY_NAMESPACE": "db"},
        {"XDG_CONFIG_HOME": "HOME/xdg"},
        SERF | {"POLITY_CONFIG": "HOME/xdg/polity/polity.toml"},
    ],
)
def test_cron_gets_the_settings_of_the_shell_and_a_repetition_changes_nothing(node, home, shell, old):
    (folder := home / "xdg/polity").mkdir(parents=True)
    (folder / "token").write_text("other")
    (folder / "polity.toml").write_text('rpc_addr = "[::1]:9"\nrpc_auth_file = "token"\nstate_dir = "votes"')
    if old:
        node.config.write_text(old)
    shell = {name: value.replace("HOME", str(home)) for name, value in shell.items()}
    wanted = essentials(load(environ=shell))
    node.install(shell)
    assert node.agents() == [essentials(load(environ={}))] == [wanted]
    assert bool(load(environ={}).roles) == bool(old)
    assert "secret" not in node.crontab + node.config.read_text()

    before = node.crontab, node.config.read_text()
    for environ in shell, {}:
        node.install(environ)
        assert (node.crontab, node.config.read_text()) == before


def test_the_settings_go_into_the_users_file_beside_the_systems(node, config_files):
    system, _ = config_files("[roles.a]", None)
    assert node.install(SERF) == "--vote --expect 3"
    in_cron = load(environ={})
    assert (in_cron.rpc_addr, in_cron.rpc_auth, len(in_cron.roles)) == ("127.0.0.1:7400", "secret", 1)
    assert system not in (in_cron.sources["rpc_addr"], in_cron.sources["rpc_auth_file"])


def test_a_setting_that_the_systems_file_would_override_is_refused(node, config_files):
    _, own = config_files('rpc_addr = "127.0.0.1:1"', None)
    with pytest.raises(BadConfiguration, match="sets rpc_addr to another value") as refusal:
        node.install(SERF)
    assert f" POLITY_CONFIG={own} " in refusal.value.hint
    node.config.touch()
    node.crontab = f"POLITY_CONFIG={own}\n"
    node.install(SERF | {"POLITY_CONFIG": own})
    assert node.agents()[0][:2] == ("127.0.0.1:7400", "secret")


def test_the_agent_loses_neither_the_systems_file_nor_one_that_cron_cannot_find(node, config_files, home):
    (hidden := home / "xdg/polity/polity.toml").parent.mkdir(parents=True)
    hidden.write_text("[roles.b]")
    config_files("[roles.a]", None)
    shell = {"XDG_CONFIG_HOME": f"{home}/xdg"}
    with pytest.raises(BadConfiguration, match="cron lacks XDG_CONFIG_HOME"):
        node.install(shell)
    hidden.rename(node.config)
    assert node.install(shell) == "--vote --expect 3"


@pytest.mark.parametrize(
    ("system", "own", "changed"),
    [
        ("[roles.a]", 'rpc_addr = "127.0.0.1:1"', 1),
        ("[roles.a]", None, 0),
        ('rpc_addr = "127.0.0.1:1"', "[roles.a]", 0),
        ('rpc_user = "serf"', 'rpc_addr = "127.0.0.1:1"', 0),
    ],
)
def test_root_saves_its_settings_and_token_where_they_take_effect(
    node, home, config_files, monkeypatch, system, own, changed
):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr("polity_cli.core.config.environment.standard_state_dir", lambda _: f"{home}/state")
    path = config_files(system, own)[changed]
    monkeypatch.setattr(saved_settings, "SYSTEM_CONFIG", config_files(None, None)[0])
    assert node.install(SERF) == "--vote --expect 3"
    saved = load(environ={})
    assert (saved.rpc_addr, saved.rpc_auth) == ("127.0.0.1:7400", "secret")
    assert saved.sources["rpc_addr"] == path
    assert os.path.dirname(saved.rpc_auth_file) == os.path.dirname(path)


def test_options_last_until_they_are_replaced(node):
    assert node.install({"POLITY_ZONE": "a"}) == "--vote --expect 3 --zone a"
    assert node.install(expect="5") == "--vote --expect 5 --zone a"
    assert node.install(zone="") == "--vote --expect 5"


def test_adopted_entries_keep_their_options(node, home):
    node.crontab = "@reboot polity agent --detach\n"
    assert node.install() == ""
    entry = "polity agent --vote --detach --rpc-addr 127.0.0.1:7400 --state-dir votes --expect"
    node.crontab = f"@reboot {entry} 7\n* * * * * SERF_RPC_AUTH=secret {entry} 3\n"
    assert node.install({"POLITY_STATE_DIR": "/elsewhere"}) == "--vote --expect 7"
    assert node.agents() == [("127.0.0.1:7400", "secret", f"{home}/votes", "polity")]


def test_a_new_token_replaces_the_old_one(node):
    node.install(SERF)
    node.install({"SERF_RPC_AUTH": "new"})
    assert node.agents()[0][:2] == ("127.0.0.1:7400", "new")


def test_a_second_namespace_leaves_the_first_alone(node):
    node.install(SERF, namespace="db")
    assert node.install() == "--vote --expect 3 --namespace db"
    (first,) = node.agents()
    node.install({"SERF_RPC_ADDR": "127.0.0.1:7500", "SERF_RPC_AUTH": "other"}, namespace="web")
    assert node.agents() == [first, ("127.0.0.1:7500", "other", first[2], "web")]
    with pytest.raises(BadInput, match="db, web"):
        node.install()
    node.install({"SERF_RPC_ADDR": "127.0.0.1:7600", "SERF_RPC_AUTH": "third"}, namespace="polity")
    assert node.agents()[0] == first
    assert node.agents()[2][:2] == ("127.0.0.1:7600", "third")


def test_an_agent_that_something_else_starts_keeps_its_settings(node, home):
    add_ledger(home / ".local/state/polity")
    before = essentials(load())
    node.install(SERF | {"POLITY_NAMESPACE": "db"})
    assert essentials(load()) == before
    assert node.agents() == [("127.0.0.1:7400", "secret", before[2], "db")]


def test_the_directory_of_the_running_agent_stays(node, home):
    add_ledger(home / "xdg/polity")
    running = RunningAgent(log=f"{add_ledger(home / 'votes')}/agent.log")
    node.install({"XDG_STATE_HOME": f"{home}/xdg"}, running)
    assert node.agents()[0][2] == f"{home}/votes"
    for agent in running, None:
        with pytest.raises(BadConfiguration, match=f"in {home}/votes"):
            node.install(running=agent, state_dir=f"{home}/new")


def test_a_variable_in_the_crontab_that_would_hide_the_setting_is_reported(node):
    node.crontab = "SERF_RPC_ADDR=127.0.0.1:1\n"
    with pytest.raises(BadConfiguration, match="crontab sets SERF_RPC_ADDR"):
        node.install(SERF)


def test_entries_that_would_start_different_agents_are_reported(node):
    variable, boot = "POLITY_STATE_DIR=votes\n", "@reboot polity agent --detach\n"
    node.crontab = f"{boot}{variable}* * * * * polity agent --detach\n"
    with pytest.raises(BadConfiguration, match="lines 1 and 3"):
        node.install()
    node.crontab = variable + node.crontab.replace(variable, "")
    node.install()


@pytest.mark.parametrize(("daemon", "path"), [(["cron", "-f"], "/usr/bin:/bin"), (["cron", "-P"], "/pam")])
def test_the_first_agent_gets_the_environment_of_cron(node, home, monkeypatch, daemon, path):
    (home / "environment").write_text('PATH="/pam"\nexport LANG=C.UTF-8 # a comment\nA=pam\n')
    monkeypatch.setattr(environment, "FILES", [home / "environment", home / "missing"])
    monkeypatch.setattr(cron_daemon, "_daemon_arguments", lambda: daemon)
    node.crontab = "A=1\n@reboot B=$A SERF_RPC_AUTH=saved polity agent --detach\nC=1\n"
    environ = existing.find_installation(AgentCommand({}, {})).agent_environment()
    assert environ.keys() == {"PATH", "HOME", "LOGNAME", "SHELL", "LANG", "A", "B"}
    assert (environ["PATH"], environ["HOME"], environ["A"], environ["B"]) == (path, str(home), "1", "1")
    assert environ["LANG"] == "C.UTF-8"


def test_a_home_in_the_crontab_is_reported_with_a_line_that_restores_it(node, home):
    node.crontab = "HOME=/srv/app\n0 4 * * * backup\n"
    with pytest.raises(BadConfiguration, match="crontab sets HOME") as refusal:
        node.install()
    assert f" HOME={home} " in refusal.value.hint
    node.crontab += f"HOME={home}\n"
    node.install()


@pytest.fixture
def redirected(node):
    """A node whose hand-written entry starts no agent, because only the shell has the namespace."""
    node.crontab = "* * * * * polity agent --vote --expect 5 --detach\n"
    in_shell = partial(load, environ={"POLITY_NAMESPACE": "db"})
    record_redirect(in_shell(), in_shell)
    return node


@pytest.mark.parametrize(
    ("shell", "options"), [({}, {}), ({"POLITY_NAMESPACE": "db"}, {}), ({}, {"namespace": "db"})]
)
def test_an_entry_that_lacks_the_shells_namespace_is_adopted(redirected, shell, options):
    assert redirected.install(shell, **options) == "--vote --expect 5 --namespace db"
    assert len(Crontab(redirected.crontab).entries) == 2
    assert load().namespace == "db"


def test_such_an_entry_keeps_its_namespace_on_request(redirected):
    assert redirected.install(namespace="polity") == "--vote --expect 5"
    assert len(Crontab(redirected.crontab).entries) == 2


def test_such_an_entry_is_left_alone_if_it_has_votes(redirected, home):
    add_ledger(home / ".local/state/polity")
    before = redirected.crontab
    redirected.install(namespace="db")
    assert redirected.crontab.startswith(before)
    assert load().namespace == "polity"
