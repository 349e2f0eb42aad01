"""Finds the reasons not to move or stop a service now. `policy.py` says what each command does about them."""

from collections.abc import Iterator
from enum import Enum, auto
from typing import NamedTuple

from polity_cli.core.wire.mirrors import has_only_copy, out_of_sync_warning
from polity_cli.monitoring.view.standbys import Eligibility, standby, standbys
from polity_cli.monitoring.view.view import View


class Concern(Enum):
    """The kinds of objection."""

    PINNED = auto()
    BLOCKED = auto()
    """The service may still be running on a node that is down or cannot stop it."""
    JOB_RUNNING = auto()
    """A job that was added with `--with` is running, and stopping the service would interrupt it."""
    ONLY_COPY = auto()
    """A node other than the target has the only up-to-date replica of a mirrored disk."""
    OUT_OF_SYNC = auto()
    """DRBD has found blocks that differ between the two replicas."""
    TARGET_DRAINED = auto()
    """The target is drained or leaving."""
    TARGET_ABSENT = auto()
    """Nothing on the target waits for the role."""
    TARGET_UNFIT = auto()
    """The target would not try to start the service."""
    TARGET_SUSPECT = auto()
    """The target would try to start the service, but has a problem such as a failed start."""
    TARGET_UNKNOWN = auto()
    TARGET_LACKS_JOB = auto()
    """A `--with` job was added on the holder but not on the target, so it would no longer run."""


class Objection(NamedTuple):
    """One reason not to move or stop a service."""

    concern: Concern
    node: str
    """The node that the objection is about."""
    text: str
    """A complete clause for a message, such as "db is pinned to db1"."""
    detail: str = ""
    """The name of the job, or the reason why the target is not ready."""


def objections(view: View, seat: str, target: str | None = None) -> list[Objection]:
    """Return the reasons not to stop the service on a seat, and not to start it on `target` if given."""
    result = [
        *pin_objections(view, seat, target),
        *_blocked_objections(view, seat),
        *_running_job_objections(view, seat),
        *_mirror_objections(view, seat, target),
    ]
    if target is not None:
        result += target_objections(view, seat, target)
    return result


def target_objections(view: View, seat: str, target: str) -> list[Objection]:
    """Return only those objections that another choice of target could avoid."""
    return [*_eligibility_objections(view, seat, target), *_missing_job_objections(view, seat, target)]


def pin_objections(view: View, seat: str, target: str | None = None) -> Iterator[Objection]:
    """Yield the objection to moving a pinned service. The registers are enough to find it."""
    lock = view.lock(seat)
    if lock.is_pinned and lock.holder != target:
        yield Objection(Concern.PINNED, str(lock.holder), f"{seat} is pinned to {lock.holder}")


def _blocked_objections(view: View, seat: str) -> Iterator[Objection]:
    nodes = [node for node, candidate in standbys(view, seat).items() if candidate.state is Eligibility.STRAY]
    previous = view.left_on(seat)
    if previous is not None and previous not in view.alive:
        nodes.append(previous)
    for node in nodes:
        yield Objection(Concern.BLOCKED, node, f"{seat} may still be running on {node}")


def _running_job_objections(view: View, seat: str) -> Iterator[Objection]:
    holder = view.tenure(seat).holder
    for job in view.jobs_with(seat):
        if holder in view.alive and view.tenure(job).holder == holder:
            text = f"the job {job} is running with {seat} on {holder}"
            yield Objection(Concern.JOB_RUNNING, str(holder), text, job)


def _mirror_objections(view: View, seat: str, target: str | None) -> Iterator[Objection]:
    reported = view.work(seat)
    for node, runs in reported.items():
        if node != target and any(has_only_copy(node, work) for work in runs):
            text = f"{node} has the only up-to-date copy of the disk of {seat}"
            yield Objection(Concern.ONLY_COPY, node, text)
    if text := out_of_sync_warning(work for runs in reported.values() for work in runs):
        yield Objection(Concern.OUT_OF_SYNC, view.tenure(seat).holder or "", text)


def _eligibility_objections(view: View, seat: str, target: str) -> Iterator[Objection]:
    eligibility = standby(view, seat, target)
    disk_fault = view.reports[target].disk_fault if target in view.reports else ""
    has_withdrawn = any(work.has_withdrawn for work in view.work(seat).get(target, ()))
    if target in view.drained:
        yield Objection(Concern.TARGET_DRAINED, target, f"{target} is drained", "it is drained")
    elif target in view.leaving:
        yield Objection(Concern.TARGET_DRAINED, target, f"{target} is leaving the cluster", "it is leaving")
    elif eligibility.is_unfit and disk_fault:
        yield Objection(Concern.TARGET_UNFIT, target, f"{target} cannot write to disk", disk_fault)
    elif eligibility.is_unfit and (eligibility.place is None or has_withdrawn):
        yield Objection(
            Concern.TARGET_UNFIT, target, f"{target} is not eligible to take over {seat}", eligibility.why
        )
    elif eligibility.is_unfit:
        text = f"{seat} may not start on {target}, because {eligibility.why}"
        yield Objection(Concern.TARGET_SUSPECT, target, text, eligibility.why)
    elif eligibility.state is Eligibility.UNKNOWN:
        text = f"cannot determine whether {target} can start {seat}, because {eligibility.why}"
        yield Objection(Concern.TARGET_UNKNOWN, target, text, eligibility.why)
    elif eligibility.state is not Eligibility.READY:
        yield Objection(
            Concern.TARGET_ABSENT, target, f"{target} is not a standby for {seat}", eligibility.why
        )


def _missing_job_objections(view: View, seat: str, target: str) -> Iterator[Objection]:
    holder = view.tenure(seat).holder
    for job, nodes in view.jobs_with(seat).items():
        if holder in nodes and target not in nodes:
            text = f"{target} does not report the job {job}, which runs only where {seat} is up"
            yield Objection(Concern.TARGET_LACKS_JOB, target, text, job)
