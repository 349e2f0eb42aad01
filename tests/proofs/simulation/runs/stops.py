"""Simulates services that must stop, or must stay stopped. The claims of `managed_services.py` apply too.

K1  a failed service without a stop timeout is replaced about a minute after its stop could begin
K2  no unit is killed in a planned stop, before its own stop timeout, or soon after another unit's failure
K3  during a restore or a cold backup, the server starts only if the operator or the job asks for that
K4  that time does not count towards the duration of the next start
K5  workers in login sessions do not outlive the start of the service that created them
K6  the role stays when an operator stops a bound unit, and moves when that unit crashes
K7  `unpin` warns exactly if it leaves the server down for a job
K8  after another unit's failure, a hung server is replaced within the time limit of a shutdown
"""

from contextlib import ExitStack
from enum import Enum
from functools import partial
from math import inf
from random import Random
from unittest import mock

from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.services.maintenance.pin import Pinning, Unpinning
from polity_cli.services.units import job_lock
from polity_cli.services.units.resources.states import was_main_killed
from polity_cli.services.units.supervisor.rules import ending
from polity_cli.system import clock
from tests.proofs.simulation.runs.managed.deeds import Deed
from tests.proofs.simulation.runs.managed.units import TEXTS, WITH_SESSION, Habits
from tests.proofs.simulation.runs.managed_services import Care, Repair, Script, ServiceSimulation
from tests.proofs.simulation.runs.plan import Incident, Kind, Schedule
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.voter_lists import ROLE

SERVER = "db.service"
_TEXTS = {
    SERVER: "[Unit]\nAfter=slow.service\nWants=exporter.service\n"
    "[Service]\nType=notify\nTimeoutStopSec=infinity",
    "archive.service": "[Service]\nTimeoutStopSec=3600",
    "slow.service": "[Service]\nType=oneshot",
    "exporter.service": f"[Unit]\nBindsTo={SERVER}\nAfter={SERVER}\n[Service]\nTimeoutStopSec=5",
    "client.service": f"[Unit]\nWants={SERVER}\n[Service]",
    "dependent.service": f"[Unit]\nRequires={SERVER}\nAfter={SERVER}\n[Service]\nTimeoutStopSec=infinity",
}
_GROUPS = (("data.mount", SERVER), (SERVER,))
_CRASHES = (
    (("data.mount", SERVER, "archive.service"), "archive.service"),
    (("archive.service", SERVER), "archive.service"),
    ((SERVER,), "exporter.service"),
)
"""Groups, each with a unit other than the server that crashes."""
_LONGEST_START_S = 15.0
_SHUTDOWN_STOP_S = 80.0
"""Replaces the ten minutes, which take long to simulate. The planned stops here last longer."""


class Step(Enum):
    SLOW_STOP = "this unit runs, and will need these seconds to stop:"
    SICKEN = "the server fails its health checks from now on"
    QUEUE_START = "the boot queues the server behind a unit that takes these seconds:"
    PULL_IN = "a unit that wants the server restarts"
    BLOCK_STARTS = "an operator runs `pin --no-start`"
    UNPIN_ALL = "an operator runs `unpin --all`"
    UNPIN = "an operator unpins the role by its name"
    BEGIN_JOB = "a job of --with stops the server"
    END_JOB = "the job ends"
    BEGIN_WORK = "the work on the data begins"
    END_WORK = "the work on the data ends"
    STOP_EXPORTER = "an operator stops the bound unit, which then exits with:"


class Expect(Enum):
    SERVER_ON = "the server should run here, by the claim"
    NO_KILL = "this unit should have stopped cleanly:"
    WORKERS = "the number of workers should be"


class Stops(ServiceSimulation):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._has_pins = True
        self._is_data_in_use = False
        self._job = ExitStack()

    def _set_up(self, patch):
        super()._set_up(patch)
        shipped = Reporter._send

        def send(reporter):
            work = reporter._work
            is_counted = work.is_starting and work.lock_term and not work.is_pinned
            if is_counted and clock.monotonic() > reporter._since_s + _LONGEST_START_S:
                self.accuse("K4: the report shows a slow start")
            shipped(reporter)

        patch.setattr(Reporter, "_send", send)

    def _apply_incident(self, incident):
        super()._apply_incident(incident)
        if isinstance(incident.kind, Step):
            self._take(self._machines[incident.node], incident.kind, *incident.to)
        elif isinstance(incident.kind, Expect):
            self._check(self._machines[incident.node], incident.kind, *incident.to)

    def _take(self, machine, step, value="", seconds=""):
        systemd = machine.systemd
        match step:
            case Step.SLOW_STOP:
                systemd.submit("start", value)
                systemd.units[value].stop_s = float(seconds)
            case Step.SICKEN:
                systemd.units[SERVER].is_unhealthy = True
            case Step.QUEUE_START:
                systemd.units["slow.service"].start_s = float(value)
                systemd.submit("start", "slow.service", SERVER)
            case Step.PULL_IN:
                systemd.submit("restart", "client.service")
            case Step.BLOCK_STARTS:
                self._as_user("n2", Pinning([ROLE], "", machine.node, no_start=True).run)
            case Step.UNPIN_ALL:
                self._as_user("n2", Unpinning([]).run)
            case Step.UNPIN:
                self._end_pin()
                self._as_user("n2", partial(self._unpin_by_name, machine))
            case Step.BEGIN_JOB:
                self._job.enter_context(job_lock.held(machine.service))
                systemd.submit("stop", SERVER)
            case Step.END_JOB:
                self._job.close()
            case Step.BEGIN_WORK | Step.END_WORK:
                if not all(systemd.units[name].is_active for name in machine.definition.mounts):
                    self.accuse("K3: the disk is not mounted for the work on the data")
                self._is_data_in_use = step is Step.BEGIN_WORK
                self._watch_servers()
            case Step.STOP_EXPORTER:
                exporter = systemd.units["exporter.service"]
                assert exporter.is_active
                exporter.stop_s = inf
                systemd.submit("stop", exporter.name)
                if value:
                    systemd.call_later(0.01, partial(exporter.exit, int(value)))

    def _unpin_by_name(self, machine, retry_loop):
        command = Unpinning([ROLE])
        command.run(retry_loop)
        has_warned = any(f"`systemctl start {SERVER}`" in warning for warning in command.warnings)
        if has_warned != (job_lock.held_until_s(machine.service) == inf):
            self.accuse(f"K7: the warnings of `unpin` are {command.warnings}")

    def _watch_servers(self, _=None):
        if not self._is_data_in_use:
            return
        for machine in self._machines.values():
            if machine.systemd.units[SERVER].main_pid:
                self.accuse(f"K3: the server runs on {machine.node} during the work on its data")
        self._later(0.1, self._watch_servers)

    def _check(self, machine, expectation, value):
        units = machine.systemd.units
        match expectation:
            case Expect.SERVER_ON if not units[SERVER].is_active:
                self.accuse(f"{value}: the server does not run on {machine.node}")
            case Expect.NO_KILL if units[value].main_pid or was_main_killed(units[value].properties()):
                self.accuse(f"K2: {value} has not stopped cleanly")
            case Expect.WORKERS if len(machine.logind.workers) != int(value):
                self.accuse(f"K5: {len(machine.logind.workers)} workers run instead of {value}")


def play(script):
    """Return the finished simulation. Raises Violation."""
    schedule = Schedule(script.seed, script.shape, (), script.incidents, False, None, True, script.rates)
    with mock.patch.dict(TEXTS, _TEXTS), mock.patch.object(ending, "SHUTDOWN_STOP_S", _SHUTDOWN_STOP_S):
        return simulate(script.seed, schedule, partial(Stops, script))


def _at(at_s, kind, *details, node="n0"):
    return Incident(at_s, node, kind, tuple(map(str, details)))


def _script(seed, incidents, **fields):
    rng = Random(seed)
    script = Script(
        tuple(incidents),
        fences=(rng.choice(("watchdog", "manual")),) * 2,
        stops_s=(0.1,),
        seed=seed,
        units=_GROUPS[seed % 2],
        habits=Habits(start_s=rng.choice((0.5, 1.0))),
        systemctl_s=rng.choice((0.01, 0.1)),
    )
    return script._replace(**fields)


def draw_failure(seed):
    """The server ignores SIGTERM: alone, behind a slow unit of its group, or behind a unit that hangs."""
    incidents = [_at(8, Step.SLOW_STOP, SERVER, inf), _at(9, Step.SICKEN)]
    replaced_s = 82
    if seed % 3 == 1:
        incidents += [
            _at(8, Step.SLOW_STOP, "archive.service", 65),
            _at(85, Expect.NO_KILL, "archive.service"),
        ]
        replaced_s += 65
    elif seed % 3 == 2:
        incidents.append(_at(8, Step.SLOW_STOP, "dependent.service", inf))
        replaced_s += 60
    incidents.append(_at(replaced_s, Expect.SERVER_ON, "K1", node="n1"))
    check = HealthCheck("check", interval_s=1.0, timeout_s=1.0, retries=2, start_period_s=8.0)
    return _script(seed, incidents, units=("data.mount", SERVER, "archive.service"), health=check)


def draw_crash_of_another_unit(seed):
    """The healthy server saves its data after the crash of a later, an earlier or a bound unit."""
    units, crashed = _CRASHES[seed % 3]
    incidents = [
        *(_at(8, Step.SLOW_STOP, SERVER, 70), _at(9, Deed.CRASH, crashed)),
        *(_at(88, Expect.NO_KILL, SERVER), _at(89, Expect.SERVER_ON, "K2", node="n1")),
    ]
    return _script(seed, incidents, units=units)


def draw_hang_behind_a_crash(seed):
    """The server hangs, and the only sign is the crash of a later, an earlier or a bound unit."""
    units, crashed = _CRASHES[seed % 3]
    incidents = [
        *(_at(8, Step.SLOW_STOP, SERVER, inf), _at(9, Deed.CRASH, crashed)),
        _at(22 + _SHUTDOWN_STOP_S, Expect.SERVER_ON, "K8", node="n1"),
    ]
    return _script(seed, incidents, units=units)


def draw_crash_during_a_planned_stop(seed):
    """Another unit crashes while the server saves its data for `systemctl stop`, `restart` or a recall."""
    stop = [(Deed.STOP, SERVER), (Deed.RESTART, SERVER), (Kind.RECALL,)][seed % 3]
    incidents = [
        *(_at(8, Step.SLOW_STOP, SERVER, 90), _at(9, *stop)),
        *(_at(14, Deed.CRASH, "archive.service"), _at(108, Expect.NO_KILL, SERVER)),
    ]
    return _script(seed, incidents, units=("archive.service", SERVER))


def draw_shared_failure(seed):
    """The server hangs, and the first sign is its disk, or another unit that exits before the last retry."""
    incidents = [
        [_at(9, Step.SICKEN), _at(12, Deed.CRASH, "archive.service")],
        [_at(12, Deed.UMOUNT, "data.mount")],
    ][seed % 2]
    incidents += [_at(8, Step.SLOW_STOP, SERVER, inf), _at(85, Expect.SERVER_ON, "K1", node="n1")]
    check = HealthCheck("check", interval_s=1.0, timeout_s=1.0, retries=10, start_period_s=8.0)
    return _script(seed, incidents, units=("data.mount", SERVER, "archive.service"), health=check)


def draw_crash_of_a_needed_unit(seed):
    """A unit that requires the crashed server never finishes its stop."""
    incidents = [
        *(_at(8, Step.SLOW_STOP, "dependent.service", inf), _at(9, Deed.CRASH, SERVER)),
        _at(82, Expect.SERVER_ON, "K1", node="n1"),
    ]
    return _script(seed, incidents, units=(*_GROUPS[seed % 2], "dependent.service"))


def draw_planned_stop(seed):
    incidents = [_at(8, Step.SLOW_STOP, SERVER, 85), _at(9, Kind.RECALL), _at(105, Expect.NO_KILL, SERVER)]
    return _script(seed, incidents)


def draw_stop_by_operator(seed):
    """The health checks fail while the server saves its data for `systemctl stop` or `restart`."""
    deed = (Deed.STOP, Deed.RESTART)[seed % 2]
    incidents = [_at(8, Step.SLOW_STOP, SERVER, 85), _at(9, deed, SERVER), _at(99, Expect.NO_KILL, SERVER)]
    check = HealthCheck("check", interval_s=1.0, timeout_s=1.0, retries=2, start_period_s=8.0)
    return _script(seed, incidents, health=check)


def draw_restore(seed):
    """Starts are blocked after a pause, or on an existing pin. Then everything tries to start the server."""
    rng = Random(seed)
    incidents = [
        [_at(6, Repair.PAUSE)],
        [_at(6, Repair.PAUSE), _at(9, Repair.PIN)],
        [_at(6, Care.PIN), _at(11, Deed.STOP, SERVER)],
    ][seed % 3]
    incidents += [_at(14, Step.BLOCK_STARTS), _at(20, Step.BEGIN_WORK)]
    threats = [(Step.UNPIN_ALL,), (Care.RELOAD, 10), (Kind.KILL_RUNNER,), (Kind.CRASH, 1), (Repair.PIN,)]
    rng.shuffle(threats)
    for number, threat in enumerate(threats):
        at_s = 21 + 7 * number
        incidents += [_at(at_s, *threat), _at(at_s + rng.uniform(1.1, 6), Step.PULL_IN)]
    incidents += [_at(70, Step.PULL_IN), _at(74, Step.END_WORK), _at(75, Step.UNPIN)]
    return _script(seed, incidents)


def draw_boot(seed):
    """The node boots under a pin that allows starts. The server is enabled."""
    delay_s = 25 if seed < 2 else Random(seed).uniform(0, 4)
    incidents = [
        *(_at(6, Repair.PAUSE), _at(9, Repair.PIN), _at(15, Step.BEGIN_WORK)),
        *(_at(16, Kind.CRASH, 1), _at(17.01, Step.QUEUE_START, delay_s), _at(48, Step.END_WORK)),
        *(_at(49, Deed.START, SERVER), _at(53, Expect.SERVER_ON, "K3")),
    ]
    return _script(seed, incidents)


def draw_backup(seed):
    """A pin begins before or during a cold backup, and ends during it."""
    rng = Random(seed)
    incidents = [_at(rng.choice((6, 12)), Care.PIN), _at(10, Step.BEGIN_JOB), _at(11, Step.BEGIN_WORK)]
    if seed % 3:
        incidents += [_at(18, Step.BLOCK_STARTS), _at(23, Step.PULL_IN)]
    incidents += [_at(25, Step.UNPIN), _at(rng.uniform(25, 30), Care.RELOAD, 10), _at(50, Step.END_WORK)]
    if seed % 3 < 2:
        incidents.append(_at(51, Deed.START, SERVER))
    incidents += [_at(53, Step.END_JOB), _at(59, Expect.SERVER_ON, "K3")]
    return _script(seed, incidents)


def draw_workers(seed):
    incidents = [
        *(_at(6, Deed.RESTART, WITH_SESSION), _at(15, Expect.WORKERS, 1)),
        *(_at(16, Care.PIN), _at(20, Deed.STOP, WITH_SESSION), _at(29, Expect.WORKERS, 0)),
    ]
    return _script(seed, incidents, units=(WITH_SESSION,))


def draw_bound_unit(seed):
    """The bound unit exits with 143 or with 1, or has to be killed. Later it really crashes."""
    incidents = [
        *(_at(8, Step.STOP_EXPORTER, (143, 1, "")[seed % 3]), _at(18, Expect.SERVER_ON, "K6")),
        *(_at(19, Deed.START, "exporter.service"), _at(22, Deed.CRASH, "exporter.service")),
        _at(32, Expect.SERVER_ON, "K6", node="n1"),
    ]
    return _script(seed, incidents)
