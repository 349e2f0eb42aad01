"""Which jobs one request leads to, after systemd's transaction.c."""

from tests.proofs.simulator.systemd.unit import UP_OR_STARTING, Unit

PULLED_IN = ("Requires", "BindsTo", "Wants")
RESTARTED_TOO = ("RequiredBy", "BoundBy", "ConsistsOf")
STOPPED_TOO = (*RESTARTED_TOO, "PropagatesStopTo")


class Refused(Exception):
    """systemctl would print this, and fail."""


def plan(anchor: Unit, kind: str, mode: str) -> dict[Unit, str]:
    """Return the kind of job that each unit gets. Raises Refused."""
    wanted: dict[Unit, str] = {}
    if mode in ("ignore-dependencies", "ignore-requirements"):
        wanted[anchor] = kind
    else:
        _collect(anchor, kind, wanted)
    for unit, its_kind in wanted.items():
        is_protected = unit.job is not None and (mode == "fail" or unit.job.is_irreversible)
        if is_protected and cancels_job(unit, its_kind):
            raise Refused(f"Transaction for {anchor.name}/{kind} is destructive")
    return {unit: kind for unit, kind in wanted.items() if unit is anchor or not _is_redundant(unit, kind)}


def cancels_job(unit: Unit, kind: str) -> bool:
    """Return whether the unit has a job that cannot be merged with one of this kind."""
    return unit.job is not None and (unit.job.kind == "stop") != (kind == "stop")


def _collect(unit: Unit, kind: str, wanted: dict[Unit, str]) -> None:
    if wanted.get(unit) in (kind, "restart"):
        return
    wanted[unit] = kind
    if kind == "stop":
        for other in unit.related(*STOPPED_TOO):
            _collect(other, "stop", wanted)
        return
    for other in unit.related(*PULLED_IN):
        _collect(other, "start", wanted)
    if kind == "restart":
        for other in unit.related(*RESTARTED_TOO):
            if other.active_state in UP_OR_STARTING:
                _collect(other, "restart", wanted)


def _is_redundant(unit: Unit, kind: str) -> bool:
    if cancels_job(unit, kind):
        return False
    return (kind == "start" and unit.is_active) or (kind == "stop" and unit.is_down)
