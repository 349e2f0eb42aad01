"""Reports the state and the problems of the DRBD mirror under a service.

In this module a `replica` is the report from one of the two DRBD nodes.
"""

from collections.abc import Sequence

from polity_cli.core.wire.mirrors import DiskMatch, MirrorState, has_mirror, out_of_sync_warning
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import (
    Level,
    Mirror,
    Problem,
    Reported,
    RoleFacts,
    Service,
    ServiceState,
)
from polity_cli.system.clock import utc
from polity_cli.system.manual import manual_page
from polity_cli.system.shell import shell_word

_REPLACE_DISK_HINT = 'see "Replace a disk" in {recipe}. Never erase a disk that has the only up-to-date copy'
_RESYNC_HINT = "keep both nodes up until the resync has finished"
_TEXT_AND_HINT: dict[str, tuple[str, str]] = {
    MirrorState.FROZEN: (
        "has suspended all writes on {node}",
        "restore the DRBD replication link, or that node's connection to the voters",
    ),
    MirrorState.DOWN: (
        "is not up on {node}",
        "if the node is drained, DRBD stays down until you undrain it. Otherwise see `journalctl -k` there",
    ),
    MirrorState.DISKLESS: ("has lost its disk on {node}", _REPLACE_DISK_HINT),
    MirrorState.PEER_DISKLESS: ("has a disk only on {node}", _REPLACE_DISK_HINT),
    MirrorState.DISCONNECTED: (
        "is degraded: {node} cannot reach the other DRBD node",
        "DRBD resyncs once both nodes and their link are up. If they already are, see `journalctl -k`",
    ),
    MirrorState.RECEIVING: ("is resyncing to {node}: {percent}% done", _RESYNC_HINT),
    MirrorState.SENDING: ("is resyncing from {node}: {percent}% done", _RESYNC_HINT),
    MirrorState.INCOMPLETE: ("has no complete copy", "see /proc/drbd: a new mirror needs an initial sync"),
}
_REPLACED_BY_BLOCKED = (ProblemKind.DOWN, ProblemKind.IDLE, ProblemKind.CRASHING)
"""These problems are replaced by `blocked` while no replica can start, because their hints do not help."""


def with_mirror(facts: RoleFacts, row: Service, problems: list[Problem]) -> tuple[Service, list[Problem]]:
    """Return the row of a service with its mirror, and all problems of that service."""
    replicas = sorted((report for report in facts.reported if has_mirror(report.work)), key=_state_rank)
    if not replicas:
        return row, problems
    mirror = _row_of(replicas)
    is_down = row.state in (ServiceState.DOWN, ServiceState.IDLE, ServiceState.CRASHING)
    is_blocked_already = any(problem.kind == ProblemKind.BLOCKED for problem in problems)
    if is_down and not is_blocked_already and all(report.work.mirror_obstacle for report in replicas):
        problems = [problem for problem in problems if problem.kind not in _REPLACED_BY_BLOCKED]
        problems.append(_blocked_problem(facts.role, replicas))
    if problem := _degraded_problem(facts.role, mirror, replicas):
        # Drop `unfit` warnings that the mirror causes, because their hint would only lead to this problem.
        stale = {report.node for report in replicas if report.work.why == report.work.mirror_obstacle != ""}
        problems = [other for other in problems if other.kind != ProblemKind.UNFIT or other.node not in stale]
        problems.append(problem)
    return row._replace(mirror=mirror), problems


def _state_rank(replica: Reported) -> int:
    states: list[str] = list(MirrorState)
    return states.index(replica.work.mirror_state) if replica.work.mirror_state in states else len(states)


def _row_of(replicas: Sequence[Reported]) -> Mirror:
    work = replicas[0].work
    latest_record = max(
        (report.work for report in replicas), key=lambda work: (work.only_copy_at, work.only_copy_on)
    )
    return Mirror(
        resource=work.mirror,
        state=work.mirror_state,
        percent=100 if work.mirror_state == MirrorState.IN_SYNC else min(work.mirror_percent, 99),
        only_copy_on=latest_record.only_copy_on or None,
        since=utc(latest_record.only_copy_at) if latest_record.only_copy_at else None,
    )


def _blocked_problem(role: str, replicas: Sequence[Reported]) -> Problem:
    causes = "; ".join(
        f"{node} cannot start it, because {work.mirror_obstacle}" for node, work, *_ in replicas
    )
    hint = (
        f"{role} will start when the node with the latest data is back. If that data is lost, run `polity "
        f"service accept-loss {shell_word(role)}` on the remaining DRBD node for instructions"
    )
    for node, work, *_ in replicas:
        if work.only_copy_on == node and work.mirror_state == MirrorState.DISCONNECTED:
            hint = (
                f"{role} will start when both DRBD nodes are connected. If the other node is lost, run "
                f"`polity service accept-loss {shell_word(role)}` on {node} for instructions"
            )
    if unconfirmed := _unconfirmed_node(replicas):
        hint = _confirmation_hint(role, unconfirmed)
    return Problem(Level.ERROR, ProblemKind.BLOCKED, role, f"{role} is blocked: {causes}", hint)


def _unconfirmed_node(replicas: Sequence[Reported]) -> str:
    """Return the node that should have the only current copy but has another disk attached, or ""."""
    for node, work, *_ in replicas:
        has_disk = work.mirror_state not in (MirrorState.DOWN, MirrorState.DISKLESS)
        if has_disk and work.mirror_disk_match == DiskMatch.UNCONFIRMED:
            return node
    return ""


def _confirmation_hint(role: str, node: str) -> str:
    return (
        f"do not erase either disk. Run `polity service accept-loss {shell_word(role)}` on {node}, which "
        "changes nothing and explains how to continue"
    )


def _degraded_problem(role: str, mirror: Mirror, replicas: Sequence[Reported]) -> Problem | None:
    if len({report.work.mirror for report in replicas}) > 1:
        text = (
            f"the nodes of {role} use different DRBD resource names, so the service could start with stale "
            "data"
        )
        hint = "use the same DRBD resource name on both nodes"
        return Problem(Level.ERROR, ProblemKind.DEGRADED_MIRROR, role, text, hint)
    level = Level.ERROR if mirror.state == MirrorState.FROZEN else Level.WARNING
    if node := _unconfirmed_node(replicas):
        text = (
            f"the mirror {mirror.resource} of {role} cannot fail over: the disk in {node} does not match "
            "the one recorded as having the latest data"
        )
        return Problem(level, ProblemKind.DEGRADED_MIRROR, role, text, _confirmation_hint(role, node))
    if mirror.state not in _TEXT_AND_HINT:
        return _out_of_sync(role, mirror.resource, replicas)
    template, hint = _TEXT_AND_HINT[mirror.state]
    text = (
        f"the mirror {mirror.resource} of {role} "
        f"{template.format(node=replicas[0].node, percent=mirror.percent)}"
    )
    if mirror.only_copy_on:
        text += f". The only up-to-date copy is on {mirror.only_copy_on}"
    if mirror.since:
        text += f", since {mirror.since}"
    hint = hint.format(recipe=manual_page("guides/recipes/mirror.md"))
    return Problem(level, ProblemKind.DEGRADED_MIRROR, role, text, hint)


def _out_of_sync(role: str, resource: str, replicas: Sequence[Reported]) -> Problem | None:
    text = out_of_sync_warning(report.work for report in replicas)
    if not text:
        return None
    hint = (
        "check both disks for errors. To overwrite the standby's blocks with the holder's, run "
        f"`drbdadm disconnect {shell_word(resource)}` on the standby; polity reconnects it"
    )
    return Problem(Level.WARNING, ProblemKind.DEGRADED_MIRROR, role, text, hint)
