"""The kinds of resources, and what binds a service to the mounts listed before it."""

import subprocess
import sys
from collections import defaultdict
from unittest.mock import Mock

import pytest

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import unit_texts
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.containers import Container
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.resources import Resources
from tests.setup.paper_node import paper_node

SERVICE = ManagedService.of("web")
WEB = "web.service"


def drop_in(*units):
    return unit_texts.resource_drop_in(SERVICE, Definition("web", units), WEB, defaultdict(str))


def test_a_service_needs_only_the_mounts_before_it():
    text = drop_in("srv.mount", WEB, "later.mount")
    assert "ConditionPathIsMountPoint=/srv\nPartOf=srv.mount\nStopPropagatedFrom=srv.mount\n" in text
    assert "later" not in text


@pytest.mark.parametrize(
    ("name", "point"),
    [
        (r"srv-a\x2db\x20c", "/srv/a-b c"),
        (r"srv-100\x25", "/srv/100%%"),
        (r"srv-\xc3\xa4", "/srv/ä"),
        (r"srv-a\x5c", "/srv/a\\/"),
        (r"srv-a\x20", "/srv/a /"),
    ],
)
def test_an_unusual_mount_point_is_escaped_for_systemd(name, point):
    assert f"\nConditionPathIsMountPoint={point}\n" in drop_in(f"{name}.mount", WEB)


@pytest.mark.parametrize("name", [r"a\x0ab", r"a\xff"])
def test_a_mount_point_that_cannot_be_escaped_gets_no_condition(name):
    assert "IsMountPoint" not in drop_in(f"{name}.mount", WEB)


def test_a_service_can_be_dropped_although_it_is_part_of_the_mount(tmp_path):
    with paper_node(tmp_path) as node:
        line = ("service", "add", "--fence=manual", "srv.mount")
        node.add(*line, "cache", "web")
        node.properties["srv.mount"] = {"ConsistsOf": "cache.service web.service"}
        node.add(*line, "web", "--drop=cache")
        assert "cache.service belongs to srv.mount" in node.polity(*line, "web", "--dry-run")[2]


def test_only_a_listed_service_counts_as_lost_without_a_process():
    resources = Resources(SERVICE, Definition("web", (WEB,)))
    state = defaultdict(str, ActiveState="active", SubState="exited", Type="forking")
    assert resources.observe(WEB, state) == ResourceObservation(lost="web.service has no process left")
    assert resources.observe("follower.service", state) == ResourceObservation()


def test_a_container_is_remembered_for_one_term(tmp_path, monkeypatch):
    monkeypatch.setattr(Container, "presence", Mock(side_effect=["running", Unfit("silent"), "", ""]))
    start = "argv[]=docker run --name box image ; ignore_errors=no ; pid=0 ; code=exited ; status=0"
    with paper_node(tmp_path) as node:
        node.properties[WEB] = {
            "ActiveState": "active",
            "SubState": "exited",
            "Type": "oneshot",
            "ExecStart": start,
        }
        resources = Resources(SERVICE, Definition("web", (WEB,)))
        state = resources.look()[WEB]
        assert resources.observe(WEB, state) == ResourceObservation()
        assert resources.observe(WEB, state).doubt
        assert resources.observe(WEB, state).lost
        resources.begin_term()
        assert resources.observe(WEB, state) == ResourceObservation(), (
            "one that was never seen to run has done its job"
        )


HIDES = """
import subprocess, sys
from polity_cli.services.units.resources.mounts import Mount

point, before, user, after = sys.argv[1:]
subprocess.run(["sh", "-ec", before, point], check=True)
command = ["sh", "-ec", f"{user} sh -c 'echo up; exec cat'", point]
with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
    assert process.stdout.readline()
    subprocess.run(["sh", "-ec", after, point], check=True)
    print(Mount(point).hides_files_of([process.pid]))
"""
MOUNT = "mount -t tmpfs disk $0"
SANDBOX = """exec unshare -m sh -ec '{}; cd $0; exec "$@"' $0"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "user", "after", "is_hidden"),
    [
        ("", "exec 3>$0/file", MOUNT, True),
        ("", "cd $0; exec", MOUNT, True),
        ("", SANDBOX.format("mount --bind $0 $0"), MOUNT, True),
        ("", "cd $0; exec", "", False),
        ("", "cd $0; exec", "mount --bind $0 $0", False),
        ("", "exec 3>$0/file; rm $0/file; exec", MOUNT, False),
        (MOUNT, "cd $0; exec 3>file", "", False),
        (MOUNT, SANDBOX.format("mount --bind $0 $0"), "", False),
        (MOUNT, SANDBOX.format(MOUNT), "", False),
    ],
)
def test_files_hidden_by_a_mount_are_detected(tmp_path, before, user, after, is_hidden):
    unshare = ["unshare", "--map-root-user", "--mount"]
    if subprocess.run([*unshare, "true"], capture_output=True).returncode:
        pytest.skip("needs a mount namespace")
    said = subprocess.check_output(
        [*unshare, sys.executable, "-c", HIDES, tmp_path, before, user, after], text=True
    )
    assert said == f"{is_hidden}\n"
