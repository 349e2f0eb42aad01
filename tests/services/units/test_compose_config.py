"""Asks the real Compose programs which services a unit starts. `compose config` needs no Docker daemon."""

import os
from collections import defaultdict

import pytest

from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.compose_config import ComposeConfig
from tests.real.hosts.docker_hosts import PLUGIN

pytestmark = [pytest.mark.slow, pytest.mark.release]

STACK = """services:
  web: {image: a}
  db: {image: a, profiles: [postgres], restart: always}
  backup:
    image: a
    profiles: [tools]
    depends_on: [queue]
    volumes_from: ["files:ro"]
    network_mode: "service:vpn"
  queue: {image: a, profiles: [tools], restart: always}
  files: {image: a, profiles: [tools]}
  vpn: {image: a, profiles: [tools]}
  debug: {image: a, profiles: [tools]}
"""


@pytest.fixture(params=["/usr/bin/docker-compose", PLUGIN], ids=["standalone", "plugin"])
def resolve(request, tmp_path, monkeypatch):
    if not os.path.exists(request.param):
        pytest.skip(f"there is no {request.param}; see tests/README.md")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no-daemon")
    monkeypatch.setattr("shutil.which", lambda name: name)
    (tmp_path / "compose.yaml").write_text(STACK)

    def config_of(line, env_file=""):
        (tmp_path / ".env").write_text(env_file)
        line = line.replace("compose", request.param, 1)
        start = f"{{ path=x ; argv[]={line} ; ignore_errors=no ; pid=0 ; code=exited ; status=0 }}"
        state = defaultdict(str, ExecStart=start, WorkingDirectory=str(tmp_path))
        return ComposeConfig.of(ComposeCommand.of(state))

    return config_of


@pytest.mark.parametrize(
    ("line", "env_file", "started"),
    [
        ("compose up -d", "", "web"),
        ("compose up -d", "COMPOSE_PROFILES=${DB:-postgres}", "db web"),
        ("compose up -d", "COMPOSE_PROFILES=other,postgres  # or mysql", "db web"),
        ("sh -c DB=postgres compose up -d", "COMPOSE_PROFILES=${DB:-mysql}", "db web"),
        ("compose --profile postgres up -d", "", "db web"),
        ("compose up -d db", "", "db"),
        ("compose up -d backup", "", "backup files queue vpn"),
        ("compose up -d --no-deps backup", "", "backup"),
    ],
)
def test_a_stack_has_the_services_that_compose_would_start(resolve, line, env_file, started):
    config = resolve(line, env_file)
    assert sorted(config.services) == started.split()
    assert set(config.with_restart_policy) == {"db", "queue"}.intersection(started.split())


def test_compose_resolves_the_project_name(resolve):
    assert resolve("compose up -d", "STAGE=live\nCOMPOSE_PROJECT_NAME=shop-${STAGE}").project == "shop-live"


def test_an_unknown_service_does_not_select_all_the_others(resolve):
    assert resolve("compose up -d typo") is None
