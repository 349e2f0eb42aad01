"""The part of `judge.py` for the nodes themselves."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from polity_cli.status.work import Level, Problem, few
from polity_cli.wire.report import NodeReport

CLOCK_OFF_S = 10
"""More than the way of a report takes, and far more than clocks with NTP differ."""
_LOW_SHARE, _LOW_BYTES = 0.05, 1 << 30
"""A disk is nearly full below both, so that neither a small nor a huge disk causes a needless warning."""


class Voters(NamedTuple):
    """`spare` voters may fail before the quorum is lost. `advice` is that of `polity voters`."""

    population: int
    spare: int
    advice: str
    cannot_write: tuple[str, ...] = ()


def judge_voters(voters: Voters) -> Iterator[Problem]:
    hint = voters.advice or "`polity voters`"
    if voters.spare < 0 and voters.cannot_write:
        text = f"no quorum can write, so all work stops: the disks of {few(voters.cannot_write)} do not count"
        yield Problem(Level.ERROR, "no_writes", None, text, hint)
    elif voters.spare <= 0:
        voter = "one more voter" if voters.population > 1 else "the only voter"
        text = f"the quorum has nothing to spare: if {voter} fails, all work stops"
        yield Problem(Level.WARNING, "no_spare", None, text, hint)


def judge_nodes(reports: Mapping[str, NodeReport], now_s: float) -> Iterator[Problem]:
    for node, report in reports.items():
        for kind, text, hint in _warnings(node, report):
            yield Problem(Level.WARNING, kind, None, text, hint, node)
    yield from _wrong_clocks(reports, now_s)


def _warnings(node: str, report: NodeReport) -> Iterator[tuple[str, str, str]]:
    doctor = f"`polity doctor` on {node}"
    if report.disk_fault:
        hint = (
            f"{node} neither votes nor starts work until you free space on that disk or repair it. "
            "Keep the ledger"
        )
        yield "cannot_write", f"{node} cannot write: {report.disk_fault}", hint
    elif report.free_bytes < min(_LOW_SHARE * report.size_bytes, _LOW_BYTES):
        text = f"the disk of the ledger on {node} is nearly full: {report.free_bytes >> 20} MB are free"
        yield "low_disk", text, f"free some space on {node}, and never delete the ledger"
    if report.config_error:
        text = f"the configuration of {node} has an error, so no new run starts there"
        yield "bad_config", text, f"{doctor} shows the error"
    if report.notify_error:
        hint = f"once `polity notify test` succeeds on {node}, run `systemctl reload polity` there"
        yield "cannot_notify", f"{node} cannot send notifications: {report.notify_error}", hint


def is_time_known(reports: Mapping[str, NodeReport], now_s: float) -> bool:
    """False if one clock stands against another, and either may be wrong."""
    return len(reports) < 2 or sum(abs(it.clock_at - now_s) <= CLOCK_OFF_S for it in reports.values()) > 1


def _wrong_clocks(reports: Mapping[str, NodeReport], now_s: float) -> Iterator[Problem]:
    if not is_time_known(reports, now_s):
        text = f"the clocks of {few([*reports])} differ, so it is not known whether jobs are on time"
        yield Problem(Level.WARNING, "clock", None, text, "compare `timedatectl` on these nodes")
        return
    for node, report in reports.items():
        if abs(off_s := report.clock_at - now_s) > CLOCK_OFF_S:
            side = "ahead of" if off_s > 0 else "behind"
            text = f"the clock of {node} is {duration(abs(off_s))} {side} the voters' clocks"
            hint = f"jobs start at wrong times there. See `timedatectl` on {node}"
            yield Problem(Level.WARNING, "clock", None, text, hint, node)


def grouped(values: Iterable[tuple[str, str]]) -> str:
    """Turn pairs of a node and its value into "3 s on db1, db2, but 10 s on db3"."""
    nodes = defaultdict(list)
    for node, value in dict.fromkeys(values):
        nodes[value].append(node)
    return ", but ".join(f"{value} on {few(names)}" for value, names in nodes.items())


def duration(seconds: float) -> str:
    for unit, length_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length_s:
            return f"{seconds / length_s:.0f} {unit}"
    return f"{seconds:.0f} s"
