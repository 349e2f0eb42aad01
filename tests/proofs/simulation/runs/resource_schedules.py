"""Random schedules of all that people and faults can do to a tie.

`python -m tests.proofs.simulation.runs.resource_schedules SEED` prints the log of one.
"""

import sys
from random import Random

from polity_cli.roles.run.spec import HealthCheck
from polity_cli.services.units.definition import is_mount
from tests.proofs.simulation.runs.managed.deeds import Backup, Change, Deed
from tests.proofs.simulation.runs.managed.program import START_S
from tests.proofs.simulation.runs.managed.units import REQUIRED, Habits
from tests.proofs.simulation.runs.managed_services import HARMLESS, HOLDER, Act, Care, Script, play
from tests.proofs.simulation.runs.plan import Incident, Kind

_GROUPS = (
    ("db.service",),
    ("db.service", "web.service"),
    ("data.mount", "db.service"),
    ("data.mount", "db.service", "web.service"),
    ("data.mount", "db.service", "web.service"),
    ("data.mount", "logs.mount", "web.service"),
    ("db.service", "data.mount", "web.service"),
)
_WEIGHTS = {
    **dict.fromkeys(Deed, 1),
    **dict.fromkeys((Kind.STOP, Kind.PAUSE, Kind.SCATTER, Act.DRAIN, Act.PAUSE), 0.5),
    **dict.fromkeys((Kind.KILL_RUNNER, Kind.CRASH, Kind.ISOLATE_HOLDER, Kind.RECALL, Care.REFENCE), 1),
    **dict.fromkeys((Care.PIN, Care.UNPIN, Deed.CRASH), 3),
    **dict.fromkeys((Deed.START, Deed.STOP, Deed.RESTART, Care.RELOAD), 4),
}
_WITHOUT_STOP = [kind for kind in HARMLESS if kind not in (Care.REFENCE, Backup.COLD, Change.BROKEN)]
_AT_THE_UNITS = (*_WITHOUT_STOP, Deed.STOP, Deed.CRASH, Deed.MOUNT, Deed.UMOUNT, Deed.STALL, Kind.RECALL)
_CHECK = HealthCheck("check", interval_s=1.0, timeout_s=1.0, retries=2, start_period_s=8.0)


def draw_resources(seed):
    rng = Random(seed)
    units = rng.choice(_GROUPS)
    fences = ["watchdog", "manual"] if any(map(is_mount, units)) else ["watchdog", None, None]
    script = Script(
        incidents=(),
        fences=(rng.choice(fences),) * rng.choice((1, 2, 2)),
        stops_s=tuple(rng.choices((0.0, 0.0, 0.0, 0.0, 2.0, 35.0), k=3)),
        lease_s=rng.choice((5, 10, 20)),
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in range(3)),
        seed=seed,
        adopter=rng.choice(("", "", "n0")),
        units=units,
        habits=Habits(rng.choice((0.01, 0.3, 2.0)), rng.choice((0.001, 0.3, 2.0)), rng.choice((0.0, 4.0))),
        health=rng.choice((None, _CHECK, _CHECK)),
        restarts=rng.choice((None, 2)),
        systemctl_s=rng.choice((0.01, 0.01, 0.1)),
    )
    incidents = tuple(_incidents(rng, script))
    return script._replace(incidents=incidents, preempted_s=rng.choice((0.0, 0.2)))


def draw_backups(seed):
    """Draw cold backups among steps that stop nothing, so that G5 holds. A broken one may come last."""
    rng = Random(seed)
    script = draw_resources(seed)
    service = rng.choice([unit for unit in script.units if not is_mount(unit)])
    incidents = [Incident(at_s, HOLDER, Backup.COLD, (service,)) for at_s in (15.0, 40.0)]
    for kind in rng.choices((Care.RELOAD, Care.RELOAD, Deed.APPEND, Care.PIN, Care.UNPIN), k=4):
        incidents += _step(rng, kind, rng.uniform(10.0, 55.0), script)
    if rng.random() < 0.3:
        incidents += _step(rng, Care.RELOAD, rng.uniform(61.0, 65.0), script)
        incidents.append(Incident(65.0, HOLDER, Backup.BROKEN, (service,)))
    return script._replace(incidents=tuple(incidents))


def draw_disk_jobs(seed):
    """Draw jobs that are slow to stop, each followed by an event that takes their disk away."""
    rng = Random(seed)
    units = rng.choice([group for group in _GROUPS if any(map(is_mount, group))])
    fence = rng.choice(("watchdog", "manual"))
    script = Script((), fences=(fence, fence), stops_s=(0.0,), lease_s=10, seed=seed, units=units)
    kinds = Deed.CRASH, Deed.RESTART_SUPERVISOR, Kind.RECALL, Kind.KILL_RUNNER, Kind.ISOLATE_HOLDER
    incidents = []
    for at_s in (10.0, 45.0):
        incidents.append(Incident(at_s, HOLDER, Backup.HOT, (rng.choice(("2", "10", "10")),)))
        incidents += _step(rng, rng.choice(kinds), at_s + rng.uniform(0.0, 2.0), script)
    return script._replace(incidents=tuple(incidents))


def _incidents(rng, script):
    """Each schedule leaves out many kinds of step, so that the others meet more often."""
    theme = rng.choice((_WEIGHTS, _WEIGHTS, _WEIGHTS, _AT_THE_UNITS, _AT_THE_UNITS, _WITHOUT_STOP))
    kinds = [kind for kind in theme if _is_possible(kind, script)]
    kinds = [kind for kind in kinds if rng.random() < 0.25 + _WEIGHTS[kind] / 8] or kinds
    at_s = rng.choice((0.6, 4.0, 10.0))
    if rng.random() < 0.3:
        yield Incident(at_s, HOLDER, Care.PIN)
        at_s += _pause_s(rng, Care.PIN, script)
    for kind in rng.choices(kinds, [_WEIGHTS[kind] for kind in kinds], k=rng.randrange(10, 30)):
        yield from _step(rng, kind, at_s, script)
        at_s += _pause_s(rng, kind, script)


def _step(rng, kind, at_s, script):
    """Yield an incident, and perhaps a later one that undoes it, so that the work is seldom down for long."""
    nodes = [f"n{number}" for number in range(len(script.fences))]
    undone_s = at_s + rng.choice((1.0, 7.0, 22.0))
    if kind in (Kind.ISOLATE_HOLDER, Kind.SCATTER):
        yield Incident(at_s, "n2", kind)
        yield Incident(undone_s, "all", Kind.CLEAR)
        return
    target = rng.choice(_targets(kind, script))
    yield Incident(at_s, rng.choice((HOLDER, HOLDER, HOLDER, *nodes)), kind, (target,))
    if kind is Deed.STOP:
        yield Incident(undone_s, rng.choice(nodes), Deed.START, script.units[-1:])


def _pause_s(rng, kind, script):
    """Mostly aim at a window that this step opens: a look, a start, a stop or a replacement."""
    if rng.random() < 0.35:
        return rng.uniform(1.0, 9.0)
    if kind in (Care.RELOAD, Care.REFENCE, Deed.APPEND):
        windows_s = [START_S, START_S]
    else:
        windows_s = [script.habits.start_s, script.habits.stop_s]
    return rng.choice((3 * script.systemctl_s, *windows_s)) * rng.uniform(0.0, 1.2)


def _is_possible(kind, script):
    if kind is Deed.LET_GO:  # the command refuses while another node has the tie
        return len(script.fences) == 1
    if kind is Kind.PAUSE:  # only a fence covers a frozen machine
        return None not in script.fences
    return bool(_targets(kind, script))


def _targets(kind, script):
    mounts = [unit for unit in script.units if is_mount(unit)]
    services = [unit for unit in script.units if unit not in mounts]
    required = [REQUIRED] if "web.service" in services else []
    match kind:
        case Deed.START | Deed.STOP | Deed.RESTART:
            return 2 * services + mounts + required
        case Deed.MOUNT | Deed.UMOUNT:
            return mounts
        case Deed.CRASH:
            return 2 * services + required
        case Deed.SICKEN:
            return services
        case Deed.FAIL_STARTS | Deed.HANG_STARTS | Deed.HANG_STOPS:
            return script.units
        case Deed.STALL | Kind.CRASH | Kind.PAUSE:
            return ["1", "4", "22"]
        case Care.RELOAD:
            return ["5", "10", "20"]
        case Care.REFENCE:
            return ["watchdog", "manual"]
    return [""]


if __name__ == "__main__":
    print(*play(draw_resources(int(sys.argv[1]))).environment.lines, sep="\n")
