"""When two roles have one disk or address: what `add` refuses, and what the status shows."""

import pytest

from polity_cli.core.wire.managed_services import (
    Disk,
    Effect,
    Findings,
    ServiceProblem,
    managed_services_by_role,
)
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import BadInput
from polity_cli.monitoring.status.setup_problems import find_setup_problems
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.setup import role_conflicts


def service(role, *resources, fence="manual"):
    names = tuple(resource.unit if isinstance(resource, Disk) else resource for resource in resources)
    work = WorkReport(role, "service", "tie", members=names, fence=fence, phase="standby")
    disks = tuple(resource for resource in resources if isinstance(resource, Disk))
    return Findings(disks=disks).added_to(work)


def reports(*works):
    sent = [NodeReport(work=(work,)).data() for work in works]
    return {f"db{number}": NodeReport.of(data) for number, data in enumerate(sent, 1)}


def added(own, *others, known=()):
    try:
        warnings = list(
            role_conflicts.check_resources(own, managed_services_by_role(reports(*others)), known)
        )
    except BadInput:
        return "refused"
    return "warned" if warnings else "accepted"


def shown(*works):
    return " ".join(f"{problem.level}:{problem.kind}" for problem in find_setup_problems(reports(*works)))


SDB = Disk("srv.mount", "/dev/sdb", "aa")
NFS = Disk("srv.mount", "filer:/data")


@pytest.mark.parametrize(
    ("own", "other", "outcome", "status"),
    [
        (Disk("data.mount", "/dev/vdc", "aa"), SDB, "refused", "error:two_roles"),
        (SDB._replace(uuid="bb"), SDB, "accepted", ""),
        (SDB._replace(uuid=""), SDB, "refused", "warning:two_roles"),
        (Disk("srv.mount", "/dev/shared/data"), SDB, "warned", "warning:two_roles"),
        (
            SDB,
            "srv.mount",
            "refused",
            "warning:two_roles",
        ),  # before its inspection, an agent reports only the name
        (SDB, "data.mount", "accepted", ""),
        (NFS._replace(unit="data.mount"), NFS, "refused", "error:two_roles"),
        (Disk("a.mount", "tmpfs"), Disk("b.mount", "tmpfs"), "accepted", ""),
        ("10.0.0.9/24", "10.0.0.9/32", "refused", "error:two_roles"),
        ("10.0.0.9/24", "10.0.0.90/24", "accepted", ""),
    ],
)
def test_add_and_status_detect_a_resource_shared_by_two_roles(own, other, outcome, status):
    assert added(service("pg", own), service("db", other)) == outcome
    assert shown(service("pg", own), service("db", other)) == status
    assert added(service("db", own), service("db", other)) == "accepted"


def test_the_holder_knows_the_uuid_for_its_standbys():
    unread = SDB._replace(uuid="")
    others = service("db", SDB), service("db", unread), service("pg", SDB._replace(uuid="bb"))
    assert added(service("pg", unread), *others) == "accepted"
    assert shown(service("pg", unread), *others) == ""


def test_only_two_roles_without_a_fence_may_share_a_file_system():
    own = service("pg", NFS, fence="none")
    assert added(own, service("db", NFS, fence="none")) == "warned"
    assert added(own, service("db", NFS)) == "refused"


@pytest.mark.parametrize(("own", "other"), [(SDB, SDB), (NFS, NFS), (NFS, "srv.mount")])
def test_a_network_share_gets_no_hint_about_uuids(own, other):
    with pytest.raises(BadInput) as refusal:
        list(
            role_conflicts.check_resources(
                service("pg", own), managed_services_by_role(reports(service("db", other))), ()
            )
        )
    assert ("UUID" in refusal.value.hint) == (own is SDB)


def test_an_old_conflict_does_not_forbid_a_change_of_options():
    assert added(service("pg", SDB), service("db", SDB), known={"srv.mount"}) == "warned"


def test_a_stopped_service_reserves_its_disk_but_causes_no_status_error():
    stopped = service("db", SDB)._replace(phase="ended")
    assert added(service("pg", SDB), stopped) == "refused"
    assert shown(service("pg", SDB), stopped) == ""


def test_the_refusal_of_a_second_role_omits_a_node_that_has_dropped_the_unit():
    works = service("shop", "shop.service"), service("shop", "mail.service", "shop.service")
    with pytest.raises(BadInput, match="the role shop on db2 already has mail") as refusal:
        role_conflicts.check_units(
            Definition("mail", ("mail.service",)), managed_services_by_role(reports(*works))
        )
    assert "`polity export` shows on db2." in refusal.value.hint


def test_a_job_and_a_service_with_the_same_role_conflict():
    job = WorkReport("shop", "job", "timer")
    assert shown(job, service("shop", "shop.service")) == "error:hidden_job"
    assert shown(job, service("web", "shop.service")) == ""
    with pytest.raises(BadInput, match="role of a job"):
        role_conflicts.check_no_job("shop", {}, is_recorded_as_job=True)


def test_each_setup_problem_shows_once_even_with_an_unknown_effect():
    def flawed(effect):
        return Findings((ServiceProblem(effect, "a is masked", "unmask it"),)).added_to(service("db"))

    assert shown(flawed(Effect.UNGUARDED)) == "error:unguarded"
    assert shown(flawed(Effect.UNFIT)) == shown(flawed("new")) == "warning:flawed_tie"
    assert shown(flawed(Effect.UNFIT)._replace(phase="unfit", why="a is masked; unmask it")) == ""
