"""Warns when a service or job is configured differently on different nodes.

The commands of `polity run` are not compared, because they may differ on purpose, for example in a host name.
"""

from collections.abc import Mapping, Sequence

from polity_cli.core.consensus.names import as_seen
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import OptionValue, Origin, WorkReport, options_of
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import grouped
from polity_cli.monitoring.status.work import Level, Problem, Reported, RoleFacts

_UNSET = "unset"


def with_differences(facts: RoleFacts, problems: Sequence[Problem]) -> list[Problem]:
    """Return a role's problems, plus a warning if its configuration differs between nodes.

    Any warning about different schedules is merged into it, because each combination of kind, role and node
    may occur only once.
    """
    differences = _differences(facts)
    if not differences:
        return list(problems)
    texts = [f"{facts.role} is configured differently on different nodes: {'; '.join(differences)}"]
    texts += [problem.text for problem in problems if problem.kind == ProblemKind.DIFFERS]
    hint = f"use the same {facts.command} on all nodes"
    if facts.origin in (Origin.TIE, Origin.TIMER):
        hint += ", with --replace to drop an option. `polity export` shows a node's current definition"
    others = [problem for problem in problems if problem.kind != ProblemKind.DIFFERS]
    return [*others, Problem(Level.WARNING, ProblemKind.DIFFERS, facts.role, "; ".join(texts), hint)]


def _differences(facts: RoleFacts) -> list[str]:
    services = [report for report in facts.reported if report.work.kind == Kind.SERVICE]
    running = [report for report in services if report.work.is_running]
    jobs = [report for report in facts.reported if report.work.origin == Origin.TIMER]
    values = _basic_settings(running)
    for name, by_node in _option_labels([*running, *jobs]).items():
        if not _values_differ(values.get(name, {})):
            values[name] = by_node
    return [
        f"{name} {grouped(by_node.items())}" for name, by_node in values.items() if _values_differ(by_node)
    ]


def _values_differ(by_node: Mapping[str, str]) -> bool:
    return len(set(by_node.values())) > 1


def _basic_settings(services: Sequence[Reported]) -> dict[str, dict[str, str]]:
    """Return the settings that can be compared without `options`, by name and node.

    `polity run` reports no `options`, and those of a managed service show its resources only as a hash.
    """
    managed_services = [report for report in services if report.work.origin == Origin.TIE]
    return {
        "members": {report.node: _describe_resources(report.work) for report in managed_services},
        "--fence": {report.node: report.work.fence or "none" for report in services},
        "lease": {report.node: f"{report.work.lease_s} s" for report in services},
        "--max": {report.node: str(report.work.seats) for report in services},
        "--prefer": {
            report.node: as_seen(report.work.prefer).lower() or _UNSET for report in managed_services
        },
    }


def _describe_resources(work: WorkReport) -> str:
    """Return the service's resources as text.

    Addresses are sorted, because only the order of the units matters.
    """
    addresses = sorted(resource for resource in work.members if "/" in resource)
    units = [resource for resource in work.members if "/" not in resource]
    return " ".join([*addresses, *units])


def _option_labels(reported: Sequence[Reported]) -> dict[str, dict[str, str]]:
    """Return a label for the value of each option, by option name and node."""
    options = {report.node: options_of(report.work) for report in reported if report.work.options}
    names = dict.fromkeys(name for own in options.values() for name in own)
    values = {name: {node: own.get(name) for node, own in options.items()} for name in names}
    if "--user" in values:  # without that option, a job in a crontab runs as whoever owns the crontab
        in_crontab = {report.node for report in reported if report.work.user}
        values["--user"] = {
            node: user for node, user in values["--user"].items() if user or node not in in_crontab
        }
    return {name: _value_labels(by_node) for name, by_node in values.items()}


def _value_labels(values: Mapping[str, OptionValue | None]) -> dict[str, str]:
    """Return a label for each node's value. Hashes stay hidden, because notifications leave the cluster."""
    labels: dict[str, str] = {}
    for value in values.values():
        if value is not None and value.digest not in labels:
            is_distinctive = value.text and value.text not in (_UNSET, *labels.values())
            labels[value.digest] = value.text if is_distinctive else f"variant {len(labels) + 1}"
    return {node: _UNSET if value is None else labels[value.digest] for node, value in values.items()}
