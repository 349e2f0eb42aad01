"""Decides from a view whether `polity pin` can pin a seat, and whether a pin gives what was asked for.

A running service is pinned where it is. A service that is down gets a *disk pin*, under which one node mounts
the disk without starting the service (`roles/run/disk_pins.py`). These functions are pure.
"""

from collections.abc import Sequence
from typing import NamedTuple

from polity_cli.core.consensus.history import HistoryEntry, unhealthy_streak
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.wire.report import STEADY_S, Origin, Phase, WorkReport
from polity_cli.errors import StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.monitoring.view.objections import Concern, Objection, target_objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.progress import ProgressState, ServiceProgress, progress
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run import disk_pins
from polity_cli.services.maintenance.retry_loop import Obstacle
from polity_cli.system.shell import shell_option, shell_word

WAIT_FOR_NODE_HINT = WAIT_LONGER + "; `polity status` shows what the node is doing"
_RECOVERED_S = 60.0
"""After repeated failures, a service has to stay up at least this long before it counts as healthy."""


class Case(NamedTuple):
    """The state of one seat in a view. `log` lists its latest terms, newest first."""

    view: View
    seat: str
    log: Sequence[HistoryEntry] = ()

    @property
    def role(self) -> Tenure:
        """The current tenure of the seat."""
        return self.view.tenure(self.seat)

    @property
    def lock(self) -> Tenure:
        """The current tenure of the seat's work lock."""
        return self.view.lock(self.seat)

    @property
    def progress(self) -> ServiceProgress:
        return progress(self.view, self.seat)

    @property
    def supervisors(self) -> dict[str, WorkReport]:
        """The report of each node on which the seat's supervisor is running."""
        return {
            node: work
            for node, runs in self.view.work(self.seat).items()
            for work in runs
            if work.is_running and work.origin == Origin.TIE
        }

    @property
    def holder_report(self) -> WorkReport:
        """The report of the node that has the work lock. It is empty if that node has not answered."""
        return self.supervisors.get(str(self.lock.holder), WorkReport())

    @property
    def seats(self) -> int:
        return max((work.seats for work in self.supervisors.values()), default=1)


def seat_moving_obstacle(seat: str) -> Obstacle:
    return Obstacle(f"{seat} is moving between nodes", hint=WAIT_FOR_NODE_HINT)


def why_idle(case: Case) -> str:
    """Return why a service is neither running nor about to start, or an empty string."""
    if case.role.stands_for_pause:
        return "is paused"
    if case.role.is_pinned or (case.role.is_vacant and keeps_failing(case)):
        return "keeps failing"
    if not case.lock.is_vacant or case.role.kind.expires:
        return ""
    _, number = split_seat(case.seat)
    if number <= case.seats and any(_objection_to(case, node) is None for node in case.supervisors):
        return ""
    return "is not running on any node"


def keeps_failing(case: Case) -> bool:
    """Return whether the service has failed repeatedly and has not recovered. One failure only moves it."""
    failures = unhealthy_streak(case.log)
    if len(failures) < 2:
        return False
    latest, previous, *_ = failures
    if case.role.is_vacant:
        return latest.term == case.role.term
    recovered_s = max(_RECOVERED_S, 2 * (latest.at - previous.at))
    has_recovered = case.progress.is_up and case.progress.for_s > recovered_s
    return latest.term == case.role.term - 1 and not has_recovered


def check_standbys_use_work_lock(case: Case) -> None:
    """Raise StillWorking if another node might start the service without its lock, as `polity run` does."""
    view, seat, _ = case
    contenders = set(view.alive) - {case.lock.holder}
    if view.role_of(seat) in view.queues:  # the queue is missing if the voters were too slow
        contenders &= {case.role.holder, *view.places(seat)}
    origins = {node: {work.origin for work in runs} for node, runs in view.work(seat).items()}
    if unsafe := sorted(node for node in contenders if origins.get(node) != {Origin.TIE}):
        raise StillWorking(
            f"{seat} cannot be pinned: {', '.join(unsafe)} might ignore the pin and start it",
            hint="on every standby, start `polity agent`, and set the service up with `polity service add`",
        )


# A service that is running


def obstacle_to_pin(case: Case, on: str | None) -> Obstacle | None:
    """Return what a pin of a running service must wait for. Raises StillWorking if waiting would not help."""
    seat = case.seat
    node = case.lock.holder
    if node is None:
        return seat_moving_obstacle(seat)
    if node not in case.supervisors:
        return Obstacle(
            f"{node} has not reported the state of {seat}",
            hint="`polity agent` must be running on the node that holds the role",
        )
    service_progress = case.progress
    if (
        case.role.holder != node
        or service_progress.work is None
        or service_progress.work.phase not in (Phase.STARTING, Phase.UP)
    ):
        return seat_moving_obstacle(seat)
    # A pin during a start would leave the later units down. And if the start fails, a disk pin is possible.
    if service_progress.for_s < STEADY_S and (
        service_progress.state is ProgressState.STARTING or on or keeps_failing(case)
    ):
        return Obstacle(f"{seat} is starting on {node}", hint=WAIT_FOR_NODE_HINT)
    if on not in (None, node):
        raise StillWorking(
            f"{seat} is running on {node}, so it cannot be pinned to {on}",
            hint=f"to pin it where it is, run `{_pin_command(seat)}`. Otherwise, first transfer or pause the "
            "service",
        )
    if is_for_repair(case, on):
        raise StillWorking(
            f"{seat} was not pinned: it is not healthy, but it is still running on {node}, "
            "and a pin would not stop it",
            hint=f"to mount the disk without the service, run `{_repair_hint(case, node)}`. "
            f"To keep the service running, run `{_pin_command(seat)}`",
        )
    return None


def is_for_repair(case: Case, on: str | None) -> bool:
    """Return whether the user who named this seat expects its disk to be mounted without the service.

    For a healthy service, --on only states where it is expected to be running.
    """
    if disk_pins.suspends_pause(case.lock) or disk_pins.blocks_starts(case.lock):
        return True
    if on is None or case.seats > 1:
        return False
    return disk_pins.is_disk_pin(case.lock) or not case.progress.is_up or keeps_failing(case)


# A service that is down


def node_for_disk(case: Case, on: str | None, local_node: str) -> str:
    """Return the node that should get a disk pin, preferably the local one. Raises StillWorking."""
    preferred = sorted(case.supervisors, key=lambda node: (node != case.role.holder, node != local_node))
    refusals = []
    for node in [on] if on else preferred:
        refusal = _disk_pin_error(case, node)
        if refusal is None:
            return node
        refusals.append(refusal)
    raise refusals[0] if refusals else nothing_to_pin_error(case.seat)


def _disk_pin_error(case: Case, node: str) -> StillWorking | None:
    work = case.supervisors.get(node)
    if work is None:
        why = "that node does not report the service"
        hint = "choose a node that is up, runs `polity agent`, and was set up with `polity service add`"
    elif work.phase == Phase.STOPPED:
        why = "the service was stopped manually there, so that node is not a standby"
        hint = (
            f"run `systemctl start` for the service on {node}. While the role is paused, this only makes "
            "the node a standby"
        )
    elif objection := _objection_to(case, node):
        why = objection.detail
        fix = "undrain it" if objection.concern is Concern.TARGET_DRAINED else "run `polity doctor` there"
        hint = f"{fix}, or choose another node"
    else:
        return None
    return StillWorking(f"{case.seat} cannot be pinned to {node}: {why}", hint=hint)


def _objection_to(case: Case, node: str) -> Objection | None:
    refusals = ruling(Operation.DISK_PIN, objections_to_node(case, node)).refusals
    return refusals[0] if refusals else None


def objections_to_node(case: Case, node: str) -> list[Objection]:
    """Return why the supervisor on a node would not take the seat.

    A supervisor is briefly out of the queue before and after its own term, as it is right after a pause.
    That is no reason to refuse it.
    """
    view, seat, _ = case
    work = case.supervisors[node]
    is_in_term = work.phase in (Phase.STARTING, Phase.UP, Phase.STOPPING) and work.seat == seat
    is_rejoining = work.phase in (Phase.STANDBY, Phase.STOPPING) and node not in view.places(seat)
    if (is_in_term or is_rejoining) and view.takes_work(node):
        return []
    return target_objections(view, seat, node)


# A seat that is pinned


def is_in_force(case: Case) -> bool:
    """Return whether the holder has acted on the current term of the work lock."""
    return case.holder_report.lock_term == case.lock.term


def running_service(case: Case) -> str:
    """Return a service that is running on top of the mounts of a pinned seat, or an empty string."""
    work = case.holder_report
    if work.running_service:
        return work.running_service
    # A supervisor reports `running_service` only once it has applied the pin.
    last = work.members[-1] if work.members else ""
    return last if case.progress.is_up and last.endswith(".service") else ""


def check_service_is_off(case: Case) -> None:
    """Raise StillWorking if a service is using the disk that the user is about to repair."""
    if unit := running_service(case):
        node = case.lock.holder
        raise StillWorking(
            f"{case.seat} is pinned to {node}, but {unit} is running there",
            hint=f"before you work on its data, run `systemctl stop {shell_word(unit)}` on {node}, and "
            "repeat this command",
        )


def obstacle_to_disk(case: Case) -> Obstacle | None:
    """Return an obstacle until the pinned node has all mounts and addresses, and no unit is starting.

    Raises StillWorking if a mount is down. The pin then stays, so that the file system can be repaired.
    """
    node = case.lock.holder
    work = case.holder_report
    prefix = f"{case.seat} is pinned to {node}, but"
    if work.missing_layer and work.is_down:
        raise StillWorking(
            f"{prefix} {work.missing_layer} is not up",
            hint=f"see `systemctl status {shell_word(work.missing_layer)}` on {node}. No other node will "
            f"use the disk until you run `{unpin_command(case.seat)}`, so you can repair it there and "
            "then start that unit",
        )
    if work.missing_layer:
        return Obstacle(f"{prefix} {work.missing_layer} is not up yet", hint=WAIT_FOR_NODE_HINT)
    if work.lacks_address:
        return Obstacle(f"{prefix} its IP address is not configured yet", hint=WAIT_FOR_NODE_HINT)
    if not (work.is_down or work.running_service or case.progress.is_up):
        return Obstacle(f"{prefix} its units are still starting or stopping", hint=WAIT_FOR_NODE_HINT)
    return None


def still_down_warning(case: Case) -> str:
    """Return a warning if an unpinned service stays stopped for a `--with` job, or an empty string."""
    units = case.holder_report.left_stopped
    if not units:
        return ""
    node = case.lock.holder
    return (
        f"{case.seat} is still down on {node}: polity does not start it while one of its --with jobs is "
        "running, because the job may be copying its files. If the job does not need it to be stopped, run "
        f"`systemctl start {' '.join(map(shell_word, units))}` on {node}"
    )


def check_can_block_starts(case: Case) -> None:
    """Raise StillWorking unless this service supports --no-start."""
    if case.seats > 1:
        raise StillWorking(
            f"--no-start does not apply to {case.seat}, which has several seats (it runs on several nodes, "
            "with --max)",
            hint=f"to stop it on all nodes, run `polity pause {shell_word(split_seat(case.seat)[0])}`",
        )


def no_start_while_running_error(case: Case) -> StillWorking:
    """Return the error for --no-start on a service that is running and not pinned."""
    node = str(case.lock.holder)
    return StillWorking(
        f"{case.seat} was not pinned: it is running on {node}, and --no-start does not stop it",
        hint=f"to stop it and keep it stopped, run `{_repair_hint(case, node)}`",
    )


def nothing_to_pin_error(role: str) -> StillWorking:
    return StillWorking(
        f"{role} is not running on any node, so there is nothing to pin", hint="`polity status` shows why"
    )


def _pin_command(seat: str) -> str:
    return f"polity pin {shell_word(split_seat(seat)[0])}"


def _repair_hint(case: Case, node: str) -> str:
    role, _ = split_seat(case.seat)
    quoted = shell_word(role)
    return f"polity pause {quoted} && polity pin --no-start {shell_option('--on', node)} {quoted}"


def unpin_command(seat: str) -> str:
    return f"polity unpin {shell_word(split_seat(seat)[0])}"
