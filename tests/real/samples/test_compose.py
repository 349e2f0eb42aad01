"""The Dockerfile and compose.yaml, unchanged, under a real Docker: on an emulated machine, and in namespaces.

Neither has internet access. Their `debian:12-slim` is made here, already has Serf and polity's dependencies,
and has no package sources. The emulated machine needs an idle core. Even then it is slow, so an override file
lengthens the timeouts and selects Serf's WAN profile.
"""

import json
import shlex
import shutil
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from polity_cli.devcluster.children import Children
from tests.real.hosts import docker_hosts
from tests.real.hosts.debian import commands
from tests.real.hosts.docker_hosts import PLUGIN
from tests.real.hosts.machine import ROOT, SAMPLES
from tests.real.hosts.package import DEPENDENCIES, run
from tests.real.machines import image
from tests.real.machines.site import WAIT_LIMIT_S, Site, until
from tests.real.netns.namespace import ENV, obstacle
from tests.real.samples.evidence import check_evidence_rules
from tests.support.needs import demand

pytestmark = [pytest.mark.release, pytest.mark.alone, pytest.mark.timeout(3600)]
IMAGE = ROOT / "build/machines"
BASE_PACKAGES = f"serf,{DEPENDENCIES}"
OVERRIDE = b"""
services:
  node:
    environment:
      LEAVE_TIMEOUT: "240"
    stop_grace_period: 300s
    volumes:
      - /etc/serf/slow.json:/etc/serf/slow.json:ro
"""
PATIENTLY = "--wait --timeout 300"


@pytest.fixture
def emulated(tmp_path):
    demand(obstacle())
    for tool in ("qemu-system-x86_64", "qemu-img"):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            demand(f"there is no `{tool}`; see tests/README.md")
    if not image.is_current(IMAGE):
        IMAGE.mkdir(parents=True, exist_ok=True)
        image.build(IMAGE)
    with closing(Children()) as children:
        machine = Site(children, IMAGE, tmp_path).machines[0]
        # The clock follows the executed instructions. In real time, five idle containers use the whole CPU.
        machine.switch_on(("-icount", "shift=0"))
        machine.make_serf_patient()
        machine.do("systemctl start docker; mkdir group")
        machine.write("group/compose.override.yaml", OVERRIDE)
        yield machine


class HostAsMachine:
    """Gives a host in namespaces the methods of an emulated machine."""

    def __init__(self, site):
        self._site = site

    def do(self, script):
        return self._site.hosts[0].do(f"cd /run/shared; {script}", timeout_s=WAIT_LIMIT_S)

    def write(self, path, content):
        (self._site.shared / path).write_bytes(content)


@pytest.fixture
def namespaces(site_of):
    demand(docker_hosts.obstacle("docker compose" if Path(PLUGIN).exists() else "docker-compose"))
    site = site_of(1)
    docker_hosts.install(site.hosts[0], {"data-root": "/run/docker-data", "bridge": ""})
    machine = HostAsMachine(site)
    # A bridge needs these settings, which belong to the host's own network namespace.
    machine.do("mount --bind /proc/sys/net /proc/sys/net; mount -o remount,bind,rw /proc/sys/net")
    machine.do("systemctl start docker; mkdir group")
    return machine


@pytest.fixture(scope="module")
def base_image(tmp_path_factory):
    demand(obstacle())
    if shutil.which("mmdebstrap", path=ENV["PATH"]) is None:
        demand("there is no `mmdebstrap` here; `scripts/setup --all` installs it")
    archive = tmp_path_factory.mktemp("base") / "base.tar"
    trim = '--customize-hook=cd "$1" && rm -r etc/apt/sources.list usr/share/doc usr/share/locale'
    run(
        "unshare",
        "-m",
        "mmdebstrap",
        "--variant=apt",
        f"--include={BASE_PACKAGES}",
        trim,
        "bookworm",
        archive,
    )
    yield archive
    archive.unlink()


def install_compose(machine):
    """Returns the command. Debian 12 has only Compose 1."""
    if not Path(PLUGIN).exists():
        return "docker-compose"
    folder = "/usr/local/lib/docker/cli-plugins"
    machine.write("docker-compose", Path(PLUGIN).read_bytes())
    machine.do(f"install -D -t {folder} docker-compose")
    return "docker compose"


@pytest.mark.parametrize("place", ["emulated", "namespaces"])
def test_a_group_elects_scales_and_outlives_its_holder(request, place, base_image, package):
    machine = request.getfixturevalue(place)
    machine.write("base.tar", base_image.read_bytes())
    machine.do("docker import base.tar debian:12-slim; rm base.tar")
    compose = install_compose(machine)
    for file in (SAMPLES / "Dockerfile", SAMPLES / "compose.yaml", package):
        machine.write(f"group/{file.name}", file.read_bytes())

    def follow(line):
        line = line.replace("docker compose", compose).replace(" exec ", " exec -T ")
        machine.do(f"cd group; export HOME=/run COMPOSE_HTTP_TIMEOUT=500; {line}")

    def ask(node, words):
        return json.loads(machine.do(f"docker exec {node} polity {words} --json 2>/dev/null || true"))

    def run_in(node, script):
        return machine.do(f"docker exec {node} sh -ec {shlex.quote(script)}")

    def voters_of(node):
        answer = ask(node, "voters --timeout 60")
        return {voter["node"] for voter in answer.get("voters", ()) if voter["enrolled"]}

    def wait_until_all_vote(count):
        nodes = machine.do("docker ps -q").split()
        assert len(nodes) == count
        until(lambda: voters_of(nodes[-1]) == set(nodes), f"{count} voters", every_s=20)
        return nodes

    def elect(nodes):
        answers = [ask(node, f"elect report {PATIENTLY}") for node in nodes]
        (result,) = {(answer["holder"], answer["term"]) for answer in answers}
        return result

    make_key, start, check = commands("docs/reference/samples.md", "### Containers", r"\$ ")
    try:
        follow(make_key)
        follow(start)
        first = wait_until_all_vote(3)
        follow(check)
        holder, *others = first
        assert elect(first) == (holder, 1)
        assert "encrypted = true" in machine.do(f"docker exec {holder} serf info")

        follow(f"{start} --scale node=5")
        assert elect(wait_until_all_vote(5)) == (holder, 1)
        follow(start)
        assert voters_of(holder) == set(first)

        # With a fourth node, the holder's vote can go without waiting for LEAVE_TIMEOUT.
        follow(f"{start} --scale node=4")
        survivors = [node for node in wait_until_all_vote(4) if node != holder]
        machine.do(f"docker stop {holder}")
        assert machine.do(f"docker wait {holder}") == "0\n"
        assert elect(survivors) == (survivors[0], 3)
        assert voters_of(others[0]) == set(survivors)
        if place == "namespaces":  # these checks have timeouts for real hardware
            check_evidence_rules(partial(run_in, survivors[1]), partial(run_in, survivors[2]))
    finally:
        print(machine.do("for id in $(docker ps -aq); do docker logs $id 2>&1 | grep -v INFO || true; done"))
