"""Finds problems with the nodes themselves: quorum, disks, configuration, access and clocks."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from polity_cli.core.client.stale_nodes import describe_stale
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Level, Problem, few
from polity_cli.monitoring.view.view import View
from polity_cli.serf.member_status import MemberStatus

CLOCK_OFF_S = 10
"""The tolerated clock difference. It exceeds a report's transit time, and far exceeds the error of NTP."""


class VoterHealth(NamedTuple):
    """The state of the voters.

    `quorum_margin` is how many more of them may fail. `advice` is the hint that `polity voters` shows.
    """

    population: int
    quorum_margin: int
    advice: str
    cannot_write: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()
    """The nodes of the voters that did not respond."""
    stale: tuple[str, ...] = ()


def down_nodes(view: View, voters: VoterHealth | None) -> list[str]:
    """Return the nodes that have failed in Serf, and the voters that have left it or that it has forgotten.

    A non-voter that left may have been retired on purpose. A node that has just sent a report is up, even
    if its Serf agent is not.
    """
    down = {node for node, status in view.members.items() if status == MemberStatus.FAILED}
    down.difference_update(view.retired)
    if voters is not None:
        down.update(node for node in voters.silent if node not in view.alive)
    return sorted(down - view.reports.keys())


def evaluate_voters(voters: VoterHealth, *, has_work: bool) -> Iterator[Problem]:
    """Yield a problem if too few voters can write, or if one more failure would lose the quorum.

    Each stale node gets a warning too. `has_work` is whether the cluster has any service or job.
    """
    effect = "all services and jobs stop" if has_work else "all elections fail"
    hint = voters.advice or "run `polity voters`"
    if voters.quorum_margin < 0 and voters.cannot_write:
        nodes = few(voters.cannot_write)
        text = f"too few voters can write to disk to form a quorum, so {effect}; check {nodes}"
        yield Problem(Level.ERROR, ProblemKind.NO_WRITES, None, text, hint)
    elif voters.quorum_margin <= 0:
        voter = "one more voter" if voters.population > 1 else "the only voter"
        text = f"if {voter} fails, the quorum is lost and {effect}"
        yield Problem(Level.WARNING, ProblemKind.NO_SPARE, None, text, hint)
    for node in voters.stale:
        yield Problem(Level.WARNING, ProblemKind.STALE_NODE, None, *describe_stale(node), node)


def evaluate_nodes(reports: Mapping[str, NodeReport], now_s: float, *, has_work: bool) -> Iterator[Problem]:
    """Yield the problems in each report, followed by any clock problems."""
    for node, report in reports.items():
        yield from _cannot_write(node, report, has_work)
        yield from _low_disk(node, report)
        yield from _bad_config(node, report, has_work)
        yield from _cannot_notify(node, report)
        if report.needs_token:
            yield no_token(node)
    yield from _wrong_clocks(reports, now_s, has_work)


def _cannot_write(node: str, report: NodeReport, has_work: bool) -> Iterator[Problem]:
    if not report.disk_fault:
        return
    text = f"{node} cannot write: {report.disk_fault}"
    hint = (
        f"free up space on the disk with polity's state directory (`polity doctor` on {node} shows the "
        "path), or repair the disk and restart `polity agent`. Do not delete the ledger (polity's database). "
        f"Until then, {node} cannot vote{' or start services and jobs' if has_work else ''}"
    )
    yield Problem(Level.WARNING, ProblemKind.CANNOT_WRITE, None, text, hint, node)


def _low_disk(node: str, report: NodeReport) -> Iterator[Problem]:
    if report.disk_fault or not report.is_disk_low:
        return
    text = (
        f"the disk with polity's state directory on {node} is nearly full: {report.free_bytes >> 20} MB are "
        "free"
    )
    hint = f"free some space on {node}, but never delete the ledger (polity's database)"
    yield Problem(Level.WARNING, ProblemKind.LOW_DISK, None, text, hint, node)


def _bad_config(node: str, report: NodeReport, has_work: bool) -> Iterator[Problem]:
    if not report.config_error:
        return
    effect = "no service or job can start" if has_work else "elections and other commands fail"
    text = f"the configuration of {node} has an error, so {effect} there"
    hint = f"`polity doctor` on {node} shows the error"
    yield Problem(Level.WARNING, ProblemKind.BAD_CONFIG, None, text, hint, node)


def notification_fault(node: str, report: NodeReport) -> str:
    """Describe why a problem or an outage might raise no alarm, or return ""."""
    if report.notify_error:
        return f"{node} cannot send notifications: {report.notify_error}"
    if report.heartbeat_error:
        return f"the heartbeats of {node} fail, so an outage may raise no alarm: {report.heartbeat_error}"
    return ""


def _cannot_notify(node: str, report: NodeReport) -> Iterator[Problem]:
    if not (text := notification_fault(node, report)):
        return
    hint = (
        f"once `polity notify test` succeeds on {node}, reload `polity agent` there; `polity doctor` on "
        f"{node} shows how"
    )
    yield Problem(Level.WARNING, ProblemKind.CANNOT_NOTIFY, None, text, hint, node)


def no_token(node: str) -> Problem:
    """Return the warning about a node whose Serf agent accepts every local user."""
    text = f"Serf on {node} has no RPC token, so every user there can control the cluster and read its key"
    hint = (
        f"run `polity protect` as root on {node}. To accept the risk instead, run `polity init` or `polity "
        "join` there again with --allow-no-token"
    )
    return Problem(Level.WARNING, ProblemKind.NO_TOKEN, None, text, hint, node)


def is_clock_right(report: NodeReport, now_s: float) -> bool:
    return abs(report.clock_at - now_s) <= CLOCK_OFF_S


def is_time_known(reports: Mapping[str, NodeReport], now_s: float) -> bool:
    """Return False if several nodes report, but no two of their clocks agree with `now_s`.

    In that case any of the clocks may be the wrong one.
    """
    agreeing = sum(is_clock_right(report, now_s) for report in reports.values())
    return len(reports) < 2 or agreeing > 1


def _wrong_clocks(reports: Mapping[str, NodeReport], now_s: float, has_work: bool) -> Iterator[Problem]:
    if not is_time_known(reports, now_s):
        effect = "polity cannot check whether jobs are on time" if has_work else "logged times may be wrong"
        text = f"the clocks of {few([*reports])} differ, so {effect}"
        hint = "compare `date -u` on these nodes, and enable time synchronisation (NTP)"
        yield Problem(Level.WARNING, ProblemKind.CLOCK, None, text, hint)
        return
    for node, report in reports.items():
        if not is_clock_right(report, now_s):
            off_s = report.clock_at - now_s
            side = "ahead of" if off_s > 0 else "behind"
            text = f"the clock of {node} is {duration(abs(off_s))} {side} the voters' clocks"
            effect = "jobs will start at the wrong time" if has_work else "logged times will be wrong"
            hint = f"{effect} on that node. Enable time synchronisation (NTP) on {node}"
            yield Problem(Level.WARNING, ProblemKind.CLOCK, None, text, hint, node)


def grouped(values: Iterable[tuple[str, str]]) -> str:
    """Turn pairs of a node and its value into "3 s on db1, db2, but 10 s on db3"."""
    nodes = defaultdict(list)
    for node, value in dict.fromkeys(values):
        nodes[value].append(node)
    return ", but ".join(f"{value} on {few(names)}" for value, names in nodes.items())


def duration(seconds: float, *, lease_s: int = 0) -> str:
    """Format a duration in the largest unit that gives a value of at least 2.

    The unit also divides `lease_s`. A lease is thus never rounded, and the time left never seems longer.
    """
    for unit, length_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length_s and lease_s % length_s == 0:
            return f"{seconds / length_s:.0f} {unit}"
    return f"{seconds:.0f} s"
