"""Compose stacks and their engine as resources. tests/real/hosts/test_docker.py uses a real Docker."""

import json
import os
from collections import defaultdict
from datetime import UTC, datetime
from time import monotonic

import pytest

from polity_cli.core.wire.managed_services import Effect
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import unit_texts
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import cgroup, engines, login_sessions, stack_watch, stacks
from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.engines import DOCKER
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.resources import Resources, Unchecked
from polity_cli.services.units.resources.stacks import LABEL
from polity_cli.services.units.resources.stop_commands import pending_commands_of
from polity_cli.system import systemd
from tests.proofs.simulator.source import replace_source

SHOP = "shop.service"
ALONE = Definition("shop", (SHOP,))
WITH_ENGINE = Definition("shop", (DOCKER, SHOP))


def command(line, status=0):
    return f"{{ path=x ; argv[]={line} ; ignore_errors=no ; pid=0 ; code=exited ; status={status} }}"


def unit(line="docker compose up -d", **more):
    state = defaultdict(str, Id=SHOP, ExecStart=command(line), WorkingDirectory="/srv/shop")
    state.update(ActiveState="active", SubState="exited", Type="oneshot", RemainAfterExit="yes")
    return state | more


STOPPED = unit(ActiveState="inactive", SubState="dead")


class Docker:
    """Answers like the client, and leaves traces like the runtime."""

    def __init__(self, traces):
        self.containers = {}
        self.signalled = ""
        self.config = ""
        self.is_down = False
        self.calls = 0
        self._traces = traces
        self._changes = 0

    def put(self, name, status="running", code=0, *, policy="no", ports=None, labels=None, year=None):
        own = {"project": "shop", "project.working_dir": "/srv/shop", "project.config_files": "compose.yaml"}
        own["service"] = name
        started = datetime(year, 1, 1, tzinfo=UTC) if year else datetime.now(UTC)
        self.containers[name] = {
            "Name": f"/{name}",
            "State": {"Status": status, "ExitCode": code, "Pid": os.getpid(), "StartedAt": str(started)},
            "Config": {"Labels": {LABEL + key: value for key, value in own.items()} | (labels or {})},
            "HostConfig": {"RestartPolicy": {"Name": policy}, "PortBindings": ports},
        }
        self.leave_trace()

    def leave_trace(self):
        self._changes += 1
        os.utime(self._traces, (0, self._changes))

    def run(self, *words, **_):
        self.calls += 1
        if self.is_down:
            raise Unfit("cannot connect")
        if words[1] == "ps":
            labels = {name: list(it["Config"]["Labels"].values()) for name, it in self.containers.items()}
            return "\n".join("\t".join([name, *values[:4]]) for name, values in labels.items())
        if words[1] == "container":
            return json.dumps([self.containers[name] for name in words[3:]])
        return self.signalled if words[1] == "events" else self.config


@pytest.fixture(autouse=True)
def docker(monkeypatch, tmp_path):
    engine = Docker(tmp_path)
    engine.leave_trace()
    monkeypatch.setattr(systemd, "run", engine.run)
    monkeypatch.setattr(systemd, "show", lambda *_: [unit()])
    monkeypatch.setattr(engines, "_RUNTIME_PATHS", (str(tmp_path),))
    monkeypatch.setattr(stack_watch, "_REPLACEMENT_S", 0)
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr(stacks, "_STACK_MEMBERSHIP_CACHE", {})
    return engine


@pytest.fixture
def resources():
    return Resources(ManagedService.of("shop"), ALONE)


@pytest.mark.parametrize(
    ("state", "found"),
    [
        (unit("/usr/bin/docker-compose up"), ("/usr/bin/docker", "", "/srv/shop")),
        (unit("docker compose -f /opt/a/x.yml -f /b.yml up -d"), ("docker", "", "/opt/a")),
        (unit("docker compose --project-directory=.. --ansi never start"), ("docker", "", "/srv")),
        (unit("docker compose -p My.Shop -f $FILE up"), ("docker", "myshop", "/srv/shop")),
        (unit("sh -c cd /opt/a && docker compose pull && docker compose up"), ("docker", "", "/opt/a")),
        (unit(Environment="COMPOSE_PROJECT_NAME=a", WorkingDirectory="!/opt"), ("docker", "a", "/opt")),
        (unit("docker compose logs -f", ExecStartPre=unit()["ExecStart"]), ("docker", "", "/srv/shop")),
    ],
)
def test_the_stack_is_identified_from_its_unit(state, found):
    read = ComposeCommand.of(state)
    assert (read.engine, read.project, read.project_folder) == found


@pytest.mark.parametrize(
    "line",
    [
        "docker compose -f ${FILE} up",
        "docker --context far compose up",
        "sudo -u app docker compose up",
        "sh -c docker compose -p a up -d; docker compose -p b up -d",
        "docker compose run web",
        "podman-compose up",
    ],
)
def test_a_missing_stack_is_reported_by_add_and_by_the_status(line):
    kind = kind_of(SHOP, unit(line))
    (problem,) = kind.monitoring_gaps(ALONE, unit(line))
    assert next(kind.caveats(ALONE, unit(line))).startswith(problem.text)


@pytest.mark.parametrize("line", ["docker compose up", "docker start web"])
def test_the_name_of_a_unit_does_not_hide_its_containers(line):
    mark = login_sessions.mark_setting("git-ssh.service", unit())
    state = unit(line, Environment=mark.removeprefix("Environment="))
    assert not list(kind_of(SHOP, state).monitoring_gaps(ALONE, state))


CONFIG = """services:
  db:
    image: a
  debug:
    profiles:
    - tools
  proxy:
    image: a
  web:
    depends_on:
      db:
        condition: service_started
"""


@pytest.mark.parametrize(
    ("words", "config", "own"),
    [
        ("up", CONFIG, "db proxy web"),
        ("--profile tools up", CONFIG, "db debug proxy web"),
        ("up -d web", CONFIG, "db web"),
        ("up", f"name: staging\n{CONFIG}", "copy"),
        ("up", f"name: shop\n{CONFIG}", "db debug proxy web"),  # Compose 2 prints only active profiles
        ("up -d web", f"{CONFIG}    network_mode: service:proxy\n", "db proxy web"),
        ("up -d web", "", "web"),
        ("--profile tools up", "", ""),
    ],
)
def test_a_stack_has_only_what_its_unit_starts(docker, words, config, own):
    docker.config = config
    for name in ("db", "debug", "proxy", "web"):
        docker.put(name)
    docker.put("copy", labels={f"{LABEL}project": "staging", f"{LABEL}service": "web"})
    state = unit(f"docker compose {words}")
    assert [it.name for it in stacks.Stack(ComposeCommand.of(state)).containers()] == own.split()
    assert bool(list(kind_of(SHOP, state).monitoring_gaps(ALONE, state))) == (not config)


def test_compose_is_told_the_named_services_because_they_activate_their_profiles(monkeypatch):
    answers = {
        "config": "name: shop\nservices:\n  web:\n    image: a\n",
        "config db": "name: shop\nservices:\n  db:\n    restart: always\n",
    }
    monkeypatch.setattr(systemd, "run", lambda *words, **_: answers[" ".join(words[2:])])
    state = unit("docker compose up -d db", ActiveState="inactive")
    with pytest.raises(BadInput, match="restart policy"):
        kind_of(SHOP, state).check_against_group(ALONE, state)


def test_roots_engine_is_not_asked_about_the_stack_of_another_engine(tmp_path):
    (tmp_path / "env").write_text("DOCKER_HOST=unix:///run/other.sock")
    (tmp_path / "config.json").write_text('{"currentContext": "rootless"}')
    assert not ComposeCommand.of(unit(EnvironmentFiles=f"{tmp_path}/env (ignore_errors=no)"))
    assert not ComposeCommand.of(unit(Environment=f"DOCKER_CONFIG={tmp_path}"))
    assert not ComposeCommand.of(unit(User="nobody"))


def test_unrelated_containers_do_not_count_as_part_of_the_stack(docker, resources):
    docker.put("blog", labels={f"{LABEL}project": "blog", f"{LABEL}project.working_dir": "/srv/blog"})
    docker.put("exporter", labels={f"{LABEL}project.config_files": "monitoring.yaml"})
    assert not resources.presence(SHOP, STOPPED)
    docker.put("db")
    assert resources.presence(SHOP, STOPPED) == "the container db is running"
    assert not resources.presence(SHOP, STOPPED | {"ExecStart": command("docker compose up --no-deps web")})


@pytest.mark.parametrize(
    ("ending", "is_crash"),
    [
        ({}, False),
        ({"code": 137}, True),
        ({"ports": {"80/tcp": []}}, True),
        ({"policy": "always"}, True),
        ({"labels": {"polity.job": "false"}}, True),
        ({"labels": {"polity.job": "true"}, "ports": {"80/tcp": []}}, False),
        ({"code": 1, "year": 2001}, False),
    ],
)
def test_a_one_off_container_may_exit_but_a_server_may_not(docker, resources, ending, is_crash):
    docker.put("web")
    docker.put("other", "exited", **ending)
    assert bool(resources.observe(SHOP, unit()).lost) is is_crash


def test_a_container_exit_counts_as_a_crash_if_it_was_signalled_or_was_the_last_one_running(
    docker, resources
):
    docker.put("web", "exited")
    assert resources.observe(SHOP, unit()).lost == "no container of shop.service runs"
    docker.put("web")
    docker.put("worker", "exited")
    docker.signalled = "worker"
    assert "worker of shop.service has ended" in resources.observe(SHOP, unit()).lost


def test_a_container_may_be_replaced_but_not_removed(docker, resources, monkeypatch):
    monkeypatch.setattr(stack_watch, "_REPLACEMENT_S", 600)
    docker.put("web")
    assert resources.observe(SHOP, unit(Type="simple")) == ResourceObservation()
    docker.containers.clear()
    docker.leave_trace()
    assert resources.observe(SHOP, unit()).doubt
    replace_source(monkeypatch, monotonic=lambda: monotonic() + 601)
    assert "was removed" in resources.observe(SHOP, unit()).lost


def test_a_stack_is_not_up_before_its_containers_are(docker, resources):
    assert "cannot find any container" in resources.observe(SHOP, unit()).doubt
    docker.put("migrate")
    docker.put("web", "created", year=1)
    assert "is created" in resources.observe(SHOP, unit()).doubt


def test_a_restart_policy_is_unguarded_unless_the_engine_moves_too(docker):
    docker.put("web", policy="unless-stopped")
    kind = kind_of(SHOP, unit())
    (problem,) = kind.problems({SHOP: unit()})
    assert problem.effect == Effect.UNGUARDED
    assert problem.hint.endswith("`docker update --restart=no web`")
    assert not list(kind.problems({DOCKER: STOPPED, SHOP: unit()}))


def test_add_finds_a_restart_policy_before_any_container_has_it(docker):
    docker.config = "services:\n  db:\n    restart: 'no'\n  web:\n    image: a\n    restart: always\n"
    kind_of(SHOP, STOPPED).check_against_group(WITH_ENGINE, STOPPED)
    with pytest.raises(BadInput) as caught:
        kind_of(SHOP, STOPPED).check_against_group(ALONE, STOPPED)
    assert " for web in " in caught.value.hint


@pytest.mark.parametrize(("stop", "counts"), [("down -t 5", False), ("-p blog down", True)])
def test_the_engine_confirms_only_the_stop_of_this_stack(stop, counts):
    assert bool(pending_commands_of(unit(ExecStop=command(f"docker compose {stop}", 1)))) is counts


def test_a_standby_asks_the_engine_only_after_a_change(docker, resources):
    for _ in range(3):
        assert not resources.presence(SHOP, STOPPED, is_thorough=False)
    assert docker.calls == 1
    docker.put("web")
    for _ in range(2):
        assert resources.presence(SHOP, STOPPED, is_thorough=False)


def test_a_stop_never_relies_on_an_earlier_answer(docker, resources):
    assert not resources.presence(SHOP, STOPPED)
    docker.is_down = True
    presence = resources.presence(SHOP, STOPPED)
    assert isinstance(presence, Unchecked)
    assert presence.startswith("cannot check")


@pytest.mark.parametrize("line", ["docker compose up", "docker run --name web image"])
def test_a_managed_engine_is_checked_by_its_processes(docker, monkeypatch, tmp_path, line):
    docker.is_down = True
    resources = Resources(ManagedService.of("shop"), WITH_ENGINE)
    assert not resources.presence(SHOP, STOPPED | {"ExecStart": command(line)})
    container = "a" * 64
    (tmp_path / container).touch()
    group = tmp_path / "system.slice" / f"docker-{container}.scope"
    group.mkdir(parents=True)
    monkeypatch.setattr(engines, "_DOCKER_FOLDERS", (str(tmp_path),))
    monkeypatch.setattr(cgroup, "mount", lambda: str(tmp_path))
    assert not resources.presence(DOCKER, STOPPED)
    (group / "cgroup.procs").write_text(f"{os.getpid()}\n")
    assert "have left" in resources.presence(DOCKER, STOPPED)


def test_the_restart_of_a_crashed_engine_does_not_wait_for_its_clients(resources):
    resources.states = {DOCKER: STOPPED, SHOP: STOPPED}
    assert "--job-mode=ignore-dependencies" in resources.start_args(DOCKER, ("restart",))
    assert resources.start_args(DOCKER, ("start",)) == ("start",)
    assert resources.start_args(SHOP, ("restart",)) == ("restart",)


def test_a_supervisor_does_not_wait_for_its_own_resource():
    assert f"After={DOCKER}" in unit_texts._supervisor_order(ManagedService.of("shop"), ALONE, [unit()])
    assert f"After={DOCKER}" not in unit_texts._supervisor_order(
        ManagedService.of("shop"), WITH_ENGINE, [unit()]
    )


@pytest.mark.parametrize("units", [(SHOP, DOCKER), (DOCKER, "srv.mount", SHOP)])
def test_the_engine_comes_between_the_mounts_and_the_stack(units):
    with pytest.raises(BadInput):
        kind_of(SHOP, STOPPED).check_against_group(Definition("shop", units), STOPPED)
