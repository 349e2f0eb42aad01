"""Warnings about a service's user that has different IDs on two nodes."""

from types import SimpleNamespace

import pytest

from polity_cli.core.wire.managed_services import Disk, Findings
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.monitoring.status.setup_problems import find_setup_problems
from polity_cli.services.units.dropins import accounts


def report(ids, uuid):
    work = WorkReport("db", "service", "tie", members=("data.mount",), phase="standby")
    findings = Findings(disks=(Disk("data.mount", "/dev/sdb", uuid),), account_ids=ids)
    return NodeReport.of(NodeReport(work=(findings.added_to(work),)).data())


@pytest.mark.parametrize(
    ("ids", "uuid", "expected"),
    [
        (("uid:pg=8", "gid:pg=7"), "a", ["the uid of pg is 7 on db1 but 8 on db2"]),
        (("uid:pg=7", "gid:pg=8"), "", ["the gid of pg is 7 on db1 but 8 on db2"]),
        (("uid:pg=7", "gid:pg=7"), "a", []),
        (("uid:pg=8",), "another disk", []),
        ((), "a", []),
    ],
)
def test_ids_are_compared_between_nodes_with_the_same_disk(ids, uuid, expected):
    problems = find_setup_problems({"db1": report(("uid:pg=7", "gid:pg=7"), "a"), "db2": report(ids, uuid)})
    assert [problem.text.partition(": ")[2] for problem in problems] == expected


@pytest.mark.parametrize(
    ("unit", "user", "group", "expected"),
    [
        ("postgresql@17-main.service", "", "", ["uid:postgres=7", "gid:postgres=8"]),
        ("a.service", "postgres", "root", ["uid:postgres=7", "gid:root=0"]),
        ("a.service", "shop", "", ["uid:shop=missing"]),
        ("a.service", "123", "", []),
        ("a.service", "", "", []),
    ],
)
def test_the_user_and_group_ids_of_a_unit_are_resolved(monkeypatch, unit, user, group, expected):
    users = {"postgres": SimpleNamespace(pw_uid=7, pw_gid=8)}
    monkeypatch.setattr(accounts, "pwd", SimpleNamespace(getpwnam=users.__getitem__))
    assert list(accounts._ids_of({"Id": unit, "User": user, "Group": group})) == expected


@pytest.mark.parametrize(("dynamic", "expected"), [("no", ("gid:root=0", "uid:root=0")), ("yes", ())])
def test_a_dynamic_user_is_not_reported(monkeypatch, dynamic, expected):
    state = {"Id": "a.service", "User": "root", "Group": "", "DynamicUser": dynamic}
    monkeypatch.setattr(accounts.systemd, "show", lambda units, _: [state for _ in units])
    definition = SimpleNamespace(services=["a.service"], mounts_before=lambda _: ["data.mount"])
    assert accounts.account_ids(definition) == expected
