"""A standby reloads its configuration, and keeps the last valid one."""

from contextlib import closing
from functools import partial
from random import Random
from unittest.mock import Mock

import pytest

from polity_cli.core.client import connect
from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import load
from polity_cli.errors import SerfUnreachable
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import CommandSpec, RunSpec
from polity_cli.roles.run.waiting.reload import LastGoodSettings
from tests.proofs.simulator.source import replace_source

GOOD = "[roles.job]\npriority = 1\n"


class Listener(Frontend):
    def __init__(self):
        super().__init__()
        self.warnings = []

    def report(self, text, *, hint="", is_urgent=False):
        if is_urgent:
            self.warnings.append(text)


@pytest.fixture
def config(tmp_path):
    path = tmp_path / "polity.toml"
    path.write_text(GOOD)
    return path


def test_a_standby_survives_a_configuration_typo_and_gets_the_role(simulated, monkeypatch, config):
    cluster = simulated(3, 4)
    replace_source(monkeypatch, uniform=Random(1).uniform, time=cluster.clock)
    n2, frontend = cluster.session("n2"), Listener()
    n2.elect("job")
    cluster.at(10, lambda: config.write_text(f"{GOOD}[role.web]\n"))
    cluster.at(200, lambda: n2.recall("job"))

    def settings():
        return cluster.settings("n1")._replace(roles=load(config=str(config), environ={}).roles)

    run = Run(
        RunSpec("job", CommandSpec(("true",)), wait=True, wait_for_s=300),
        Mock(),
        Client(settings()),
        frontend,
        settings,
    )
    with closing(run):
        held = run.acquire()
    assert (held.tenure.holder, held.client.settings.failover_of("job").priority) == ("n1", 1)
    (warning,) = frontend.warnings
    assert warning.startswith(f"keeping the old configuration: in {config}, line 3")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[roles.job\n", "line 1"),
        (None, "polity.toml"),
        ('rpc_auth_file = "missing-token"', "missing-token"),
        ('namespace = "polty"', "namespace cannot be changed"),
        ('state_dir = "elsewhere"', "state_dir cannot be changed"),
        ('rpc_addr = "127.0.0.1:7337"', "no Serf agent at 127.0.0.1:7337"),
    ],
    ids=["syntax", "no file", "no token", "namespace", "state_dir", "rpc_addr"],
)
def test_a_mistake_is_reported_once_and_the_corrected_file_is_used(config, monkeypatch, text, error):
    def refuse(settings, limit_s):
        raise SerfUnreachable(f"no Serf agent at {settings.rpc_addr}")

    monkeypatch.setattr(connect, "connect_to_serf", refuse)
    frontend = Listener()
    read = partial(load, config=str(config), environ={})
    client = Client(good := read())
    settings = LastGoodSettings(client, read, frontend)

    def reload():
        settings.reload(has_worked=True)
        return client.settings

    if text is None:
        config.unlink()
    else:
        config.write_text(text)
    assert reload() == reload() == good
    (warning,) = frontend.warnings
    assert error in warning
    config.write_text(GOOD.replace("1", "2"))
    assert reload().failover_of("job").priority == 2


def test_a_run_that_has_never_reached_serf_adopts_a_changed_namespace_on_reload(config):
    read = partial(load, config=str(config), environ={})
    client = Client(read())
    config.write_text('namespace = "blue"')
    LastGoodSettings(client, read, Frontend()).reload(has_worked=False)
    assert client.settings.namespace == "blue"
