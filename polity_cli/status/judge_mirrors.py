"""The part of `judge.py` for services on a mirrored disk."""

from collections.abc import Sequence

from polity_cli.consensus.shell import shell_word
from polity_cli.status.kinds import ProblemKind
from polity_cli.status.work import Level, Mirror, Problem, Reported, RoleFacts, Service, ServiceState
from polity_cli.system.clock import utc
from polity_cli.system.manual import manual_page
from polity_cli.wire.mirrors import DiskMatch, MirrorState, disk_match, has_mirror, out_of_sync_warning

_NEW_DISK = 'see "Replace a disk" in {recipe}. Never erase a disk that has the only current copy'
_WAIT = "keep both nodes up until that has finished"
_WORDS: dict[str, tuple[str, str]] = {
    MirrorState.FROZEN: ("has frozen the writes on {node}", "restore the link, or that node's quorum"),
    MirrorState.DOWN: (
        "is not up on {node}",
        "a drained node leaves it down until the undrain. Otherwise see `journalctl -k` there",
    ),
    MirrorState.DISKLESS: ("has lost its disk on {node}", _NEW_DISK),
    MirrorState.PEER_DISKLESS: ("has a disk only on {node}", _NEW_DISK),
    MirrorState.DISCONNECTED: (
        "is broken: {node} does not reach the other half",
        "it heals once both nodes and their link are back. If they are, see the kernel's log",
    ),
    MirrorState.RECEIVING: ("is catching up on {node}: {percent}% done", _WAIT),
    MirrorState.SENDING: ("is catching up from {node}: {percent}% done", _WAIT),
    MirrorState.INCOMPLETE: ("has no complete copy", "see /proc/drbd: a new mirror needs its first resync"),
}
_EXPLAINED = (ProblemKind.DOWN, ProblemKind.IDLE, ProblemKind.CRASHING)
"""Their hints do not help while no copy can start."""


def with_mirror(facts: RoleFacts, row: Service, problems: list[Problem]) -> list[Problem]:
    """Add the mirror to the row of a service, and return all problems of that service."""
    halves = sorted((found for found in facts.reported if has_mirror(found.work)), key=_rank)
    if not halves:
        return problems
    row.mirror = _row_of(halves)
    is_down = row.state in (ServiceState.DOWN, ServiceState.IDLE, ServiceState.CRASHING)
    is_blocked_already = any(problem.kind == ProblemKind.BLOCKED for problem in problems)
    if is_down and not is_blocked_already and all(found.work.mirror_obstacle for found in halves):
        problems = [problem for problem in problems if problem.kind not in _EXPLAINED]
        problems.append(_blocked(facts.role, halves))
    if problem := _degraded(facts.role, row.mirror, halves):
        # The advice for an unfit node would only lead back here.
        stale = {found.node for found in halves if found.work.why == found.work.mirror_obstacle != ""}
        problems = [other for other in problems if other.kind != ProblemKind.UNFIT or other.node not in stale]
        problems.append(problem)
    return problems


def _rank(half: Reported) -> int:
    states: list[str] = list(MirrorState)
    return states.index(half.work.mirror_state) if half.work.mirror_state in states else len(states)


def _row_of(halves: Sequence[Reported]) -> Mirror:
    work = halves[0].work
    marked = max((found.work for found in halves), key=lambda work: (work.only_copy_at, work.only_copy_on))
    return Mirror(
        resource=work.mirror,
        state=work.mirror_state,
        percent=100 if work.mirror_state == MirrorState.IN_SYNC else min(work.mirror_percent, 99),
        only_copy_on=marked.only_copy_on or None,
        since=utc(marked.only_copy_at) if marked.only_copy_at else None,
    )


def _blocked(role: str, halves: Sequence[Reported]) -> Problem:
    causes = "; ".join(f"{node} cannot start it, because {work.mirror_obstacle}" for node, work, *_ in halves)
    hint = (
        f"{role} starts once the current copy is back. If that is lost, "
        f"`polity service accept-loss {shell_word(role)}` on the node with the other copy says what to do"
    )
    for node, work, *_ in halves:
        if work.only_copy_on == node and work.mirror_state == MirrorState.DISCONNECTED:
            hint = (
                f"{role} starts once both halves are connected. If the other one is lost, "
                f"`polity service accept-loss {shell_word(role)}` on {node} says what to do"
            )
    if unconfirmed := _unconfirmed_node(halves):
        hint = _confirmation_hint(role, unconfirmed)
    return Problem(Level.ERROR, ProblemKind.BLOCKED, role, f"{role} is blocked: {causes}", hint)


def _unconfirmed_node(halves: Sequence[Reported]) -> str:
    """Return the node that should have the only current copy but has another disk attached, or ""."""
    for node, work, *_ in halves:
        has_disk = work.mirror_state not in (MirrorState.DOWN, MirrorState.DISKLESS)
        if has_disk and disk_match(node, work) == DiskMatch.UNCONFIRMED:
            return node
    return ""


def _confirmation_hint(role: str, node: str) -> str:
    return (
        f"erase neither disk. Run `polity service accept-loss {shell_word(role)}` on {node}, "
        "which changes nothing and explains how to continue"
    )


def _degraded(role: str, mirror: Mirror, halves: Sequence[Reported]) -> Problem | None:
    if len({found.work.mirror for found in halves}) > 1:
        text = f"the halves of the mirror of {role} have different names, so a stale copy could start"
        hint = "give DRBD's resource the same name on both nodes"
        return Problem(Level.ERROR, ProblemKind.DEGRADED_MIRROR, role, text, hint)
    level = Level.ERROR if mirror.state == MirrorState.FROZEN else Level.WARNING
    if node := _unconfirmed_node(halves):
        text = (
            f"the mirror {mirror.resource} of {role} cannot fail over: the disk in {node} does not match "
            "the one recorded as having the latest data"
        )
        return Problem(level, ProblemKind.DEGRADED_MIRROR, role, text, _confirmation_hint(role, node))
    if mirror.state not in _WORDS:
        return _out_of_sync(role, mirror.resource, halves)
    words, hint = _WORDS[mirror.state]
    text = (
        f"the mirror {mirror.resource} of {role} {words.format(node=halves[0].node, percent=mirror.percent)}"
    )
    if mirror.only_copy_on:
        text += f". The only current copy is on {mirror.only_copy_on}"
    if mirror.since:
        text += f", since {mirror.since}"
    hint = hint.format(recipe=manual_page("guides/recipes/mirror.md"))
    return Problem(level, ProblemKind.DEGRADED_MIRROR, role, text, hint)


def _out_of_sync(role: str, resource: str, halves: Sequence[Reported]) -> Problem | None:
    text = out_of_sync_warning(found.work for found in halves)
    if not text:
        return None
    hint = (
        "check both disks for errors. To overwrite the standby's blocks with the holder's, run "
        f"`drbdadm disconnect {shell_word(resource)}` on the standby; polity reconnects it"
    )
    return Problem(Level.WARNING, ProblemKind.DEGRADED_MIRROR, role, text, hint)
