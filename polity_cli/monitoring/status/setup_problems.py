"""Reports setup problems that supervisors have found in managed services, and conflicts between roles."""

from collections.abc import Iterator, Mapping
from itertools import combinations

from polity_cli.core.wire.accounts import SAME_IDS_HINT, describe_different_ids
from polity_cli.core.wire.managed_services import (
    Effect,
    Match,
    RoleResources,
    managed_services_by_role,
    problems_in,
)
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import grouped
from polity_cli.monitoring.status.work import Level, Problem
from polity_cli.system.shell import shell_word

_DATA_DISK_PROBLEMS = {
    Effect.UNWRITABLE: (Level.ERROR, ProblemKind.DATA_UNWRITABLE, "cannot write to its disk"),
    Effect.LOW_SPACE: (Level.WARNING, ProblemKind.DATA_LOW_SPACE, "is running out of disk space"),
}


def find_setup_problems(reports: Mapping[str, NodeReport]) -> Iterator[Problem]:
    # Use only running supervisors, because an error needs proof. An agent may still remember a service that
    # was removed while the agent was down.
    services = managed_services_by_role(reports, only_running=True)
    for role, by_node in services.items():
        for node, work in by_node.items():
            yield from _supervisor_findings(node, work)
            yield from _data_disk_problems(node, work)
        if difference := describe_different_ids(role, by_node):
            yield Problem(Level.WARNING, ProblemKind.DIFFERENT_IDS, role, difference, SAME_IDS_HINT)
    yield from _shared_resource_problems(services)
    yield from _hidden_jobs(services, reports)
    yield from _double_mounts(reports)


def _double_mounts(reports: Mapping[str, NodeReport]) -> Iterator[Problem]:
    """Yield an error for each double mount, even if the supervisor has stopped, as the damage remains."""
    for role, by_node in managed_services_by_role(reports).items():
        quoted = shell_word(role)
        for node, work in by_node.items():
            if work.mounted_beside:
                text = (
                    f"the file system of {role} may be damaged: {node} had it mounted while the service was "
                    f"active on {work.mounted_beside}"
                )
                hint = (
                    f"once `polity pause --force {quoted}` has succeeded, "
                    "check the file system on one node. Then run "
                    f"`polity clear {quoted}` and `polity resume {quoted}`"
                )
                yield Problem(Level.ERROR, ProblemKind.DOUBLE_MOUNT, role, text, hint, node)


def _supervisor_findings(node: str, work: WorkReport) -> Iterator[Problem]:
    """Yield at most one problem of each kind, because kind, role and node identify a problem."""
    problems = [problem for problem in problems_in(work) if problem.effect not in _DATA_DISK_PROBLEMS]
    if work.phase == Phase.UNFIT:  # the `unfit` warning already reports that problem
        problems = [problem for problem in problems if not work.why.startswith(problem.text)]
    errors = [problem for problem in problems if problem.effect == Effect.UNGUARDED]
    warnings = [problem for problem in problems if problem.effect != Effect.UNGUARDED]
    if errors:
        text = (
            f"{work.role} is not protected against split brain on {node}: "
            f"{'; '.join(problem.text for problem in errors)}"
        )
        yield Problem(
            Level.ERROR, ProblemKind.UNGUARDED, work.role, text, f"on {node}: {errors[0].hint}", node
        )
    if warnings:
        text = f"{work.role} has a setup problem on {node}: {'; '.join(problem.text for problem in warnings)}"
        yield Problem(
            Level.WARNING, ProblemKind.FLAWED_TIE, work.role, text, f"on {node}: {warnings[0].hint}", node
        )


def _data_disk_problems(node: str, work: WorkReport) -> Iterator[Problem]:
    for effect, (level, kind, summary) in _DATA_DISK_PROBLEMS.items():
        matching = [problem for problem in problems_in(work) if problem.effect == effect]
        if matching:
            text = f"{work.role} {summary} on {node}: {'; '.join(problem.text for problem in matching)}"
            yield Problem(level, kind, work.role, text, f"on {node}: {matching[0].hint}", node)


def _shared_resource_problems(managed_services: Mapping[str, Mapping[str, WorkReport]]) -> Iterator[Problem]:
    """Yield the most serious conflict for each pair of roles that share a resource."""
    resources = {role: RoleResources.of(by_node.values()) for role, by_node in managed_services.items()}
    services = {role: _service_units(by_node) for role, by_node in managed_services.items()}
    for role, other in combinations(managed_services, 2):
        overlaps = list(resources[role].overlaps(resources[other]))
        names = sorted(services[role] & services[other]) + [overlap.member for overlap in overlaps]
        if not names:
            continue
        where = grouped(sorted((node, name) for name in (role, other) for node in managed_services[name]))
        proven = [overlap.text for overlap in overlaps if overlap.is_conflict and overlap.match is Match.SAME]
        if proven:
            text = f"two roles manage {' and '.join(proven)}, so two nodes can use it at once: {where}"
            hint = (
                "on the nodes with the wrong role, run `polity service remove` and then `polity service add "
                "--role`"
            )
            yield Problem(Level.ERROR, ProblemKind.TWO_ROLES, role, text, hint)
        else:
            text = f"{names[0]} is managed under several roles, so it can be active on several nodes: {where}"
            hint = (
                "`polity service list` shows the role on each node. If this is one service, use "
                "the same `polity service add --role` on all nodes"
            )
            yield Problem(Level.WARNING, ProblemKind.TWO_ROLES, role, text, hint)


def _service_units(by_node: Mapping[str, WorkReport]) -> set[str]:
    resources = {*work.members for work in by_node.values()}
    return {resource for resource in resources if resource.endswith(".service")}


def _hidden_jobs(
    services: Mapping[str, Mapping[str, WorkReport]], reports: Mapping[str, NodeReport]
) -> Iterator[Problem]:
    """Yield an error for each job that can never run, because a managed service has the same role."""
    jobs = {work.role for report in reports.values() for work in report.work if work.origin == Origin.TIMER}
    for role in sorted(jobs & services.keys()):
        text = (
            f"the job {role} cannot run, because a service on {', '.join(services[role])} uses "
            "the same role name"
        )
        hint = (
            "on each node, add the job under another name, and then run `polity job remove "
            f"{shell_word(role)}`"
        )
        yield Problem(Level.ERROR, ProblemKind.HIDDEN_JOB, role, text, hint)
