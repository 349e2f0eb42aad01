"""Answers "can that node take over?" for status, drains, transfers and `polity rebalance`. It is pure."""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from polity_cli.wire.report import NodeReport, Phase, WorkReport


class Limit(Enum):
    CANNOT_WRITE = "the node's disk has a fault"
    UNFIT = "a check of the node or of the run fails now"
    FAILED_START = "its last start has failed, but the next one may succeed"
    NO_RUN = "no run of the role is there"


class Limitation(NamedTuple):
    """What keeps a node from taking a role over. `why` can follow "because"."""

    limit: Limit
    why: str

    @property
    def is_fault(self) -> bool:
        """Whether something needs a repair, as opposed to a node that just does not stand by."""
        return self.limit is not Limit.NO_RUN


def takeover_limitation(report: NodeReport, runs: Sequence[WorkReport]) -> Limitation | None:
    """Return what keeps the node of `report` from taking a role over, or None if nothing is known to.

    `runs` are the report's entries for that role. Early versions report none, but need the same disk.
    """
    own_word = max((run.why for run in runs), default="")
    failure = max((run.failure for run in runs), default="")
    phases = {run.phase for run in runs}
    node_fault = "" if phases == {Phase.ENDED} else report.fault
    if node_fault and report.disk_fault:
        return Limitation(Limit.CANNOT_WRITE, own_word or node_fault)
    if own_word or node_fault:
        return Limitation(Limit.UNFIT, own_word or node_fault)
    if failure:
        return Limitation(Limit.FAILED_START, f"its last start has failed: {failure}")
    if phases and phases <= {Phase.ENDED, Phase.STOPPED}:
        return Limitation(Limit.NO_RUN, "no run stands by there")
    return None
