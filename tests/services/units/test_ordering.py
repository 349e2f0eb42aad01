"""`add` neither accepts nor suggests an ordering cycle, and the parts of a service get its guard."""

import re
import shlex

import pytest

from tests.setup.paper_node import paper_node

ONESHOT = {"Type": "oneshot", "RemainAfterExit": "yes", "ExecStop": "undo"}
NFS = {
    "nfs.service": {**ONESHOT, **dict.fromkeys(("Requires", "After", "BoundBy"), "mountd.service")},
    "mountd.service": {"BindsTo": "nfs.service"},
}


@pytest.fixture
def node(tmp_path):
    with paper_node(tmp_path) as made:
        yield made


def add(node, line):
    code, _, stderr = node.polity("service", "add", "--dry-run", "--fence=manual", *shlex.split(line))
    return code, " ".join(stderr.split())


@pytest.mark.parametrize(
    ("properties", "line", "complaint"),
    [
        (NFS, "nfs mountd", "leave out mountd.service"),
        (NFS, "mountd nfs", "leave out mountd.service"),
        ({"b.service": {"Before": "x.target"}, "a.service": {"After": "x.target"}}, "a b", "b.service first"),
        ({"a.service": {"Before": "basic.target"}}, "a", "polity itself starts only after a.service"),
        ({**NFS, "serf.service": {"After": "mountd.service"}}, "nfs", "only after mountd.service"),
        ({"a.service": {"After": "multi-user.target"}}, "a srv.mount", "list a.service after the mounts"),
    ],
)
def test_a_resource_order_that_contradicts_systemd_is_refused(node, properties, line, complaint):
    node.properties = properties
    code, said = add(node, line)
    assert (code, complaint in said) == (2, True), said


@pytest.mark.parametrize(
    ("properties", "expected"),
    [
        ({"b.service": {"Wants": "x.service"}, "x.service": ONESHOT}, ["x a b"]),
        ({"b.service": {"Wants": "x.service"}, "x.service": {**ONESHOT, "After": "a.service"}}, ["a x b"]),
        ({"b.service": {"Wants": "x.service"}, "x.service": {**ONESHOT, "Before": "basic.target"}}, []),
        ({"b.service": {"Requires": "x.mount"}, "x.mount": {"After": "a.service"}}, ["a x.mount b"]),
        ({"a.service": {"RequiredBy": "x.service"}}, ["a b x"]),
        ({"a.service": {"RequiredBy": "x.service"}, "b.service": {"After": "x.service"}}, ["a x b"]),
    ],
)
def test_a_suggested_command_is_accepted(node, properties, expected):
    node.properties = properties
    lines = re.findall(r"`polity service add (.*?) --", add(node, "a b")[1])
    assert [line.replace(".service", "") for line in lines] == expected
    assert all(add(node, line)[0] == 0 for line in lines)


@pytest.mark.parametrize("relation", ["ConsistsOf", "RequiredBy"])
@pytest.mark.parametrize("before", ["", "a.service", "b.service", "serf.service"])
def test_after_is_suggested_only_without_a_cycle(node, relation, before):
    node.properties = {
        "b.service": {relation: "x.service"},
        "x.service": {"Type": "oneshot", "Before": before},
    }
    assert ("After=" in add(node, "a b")[1]) == (not before)


def test_a_unit_that_is_part_of_one_service_cannot_be_added_to_another_role(node):
    node.properties = NFS
    assert f"{node.folder}/mountd.service.d/zz-polity.conf" in node.add("service", "add", "nfs")
    assert "mountd.service already belongs to the role nfs" in add(node, "mountd")[1]


def test_the_path_unit_of_a_service_is_guarded(node):
    node.properties["cups.service"] = {"ConsistsOf": "cups.path", "TriggeredBy": "cups.path"}
    node.properties["basic.target"] = {"After": "cups.path"}
    assert f"{node.folder}/cups.path.d/zz-polity.conf" in node.add("service", "add", "cups")


def test_a_part_that_replaces_its_service_is_guarded(node):
    node.properties["postfix.service"] = dict.fromkeys(("ConsistsOf", "Conflicts"), "postfix@-.service")
    assert f"{node.folder}/postfix@-.service.d/zz-polity.conf" in node.add("service", "add", "postfix")
    assert "postfix@-" not in add(node, "postfix")[1]


def test_a_unit_that_only_groups_others_is_refused(node):
    node.properties = {**NFS, "nfs.service": {**NFS["nfs.service"], "ExecStop": ""}}
    assert "list mountd.service instead of nfs.service" in add(node, "nfs")[1]


def test_a_failed_part_does_not_stop_a_running_service(node):
    node.properties["nfs.service"] = {**NFS["nfs.service"], "ActiveState": "active"}
    node.properties["mountd.service"] = {"ActiveState": "failed"}
    code, said = add(node, "nfs")
    assert (code, "mountd.service has failed" in said) == (2, True), said
