"""Manages a service unit as a resource. The same rules apply to sockets and other followers except mounts."""

import re
import signal
from collections.abc import Iterator, Mapping
from functools import partial
from typing import override

from polity_cli.core.wire.managed_services import RUNS_POLITY, Effect, ServiceProblem
from polity_cli.errors import BadInput
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import cgroup, login_sessions, stop_commands
from polity_cli.services.units.resources.kinds.interface import ResourceContext, ResourceKind, activity
from polity_cli.services.units.resources.mounts import point_of
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.parts import parts_of
from polity_cli.services.units.resources.states import is_dying, is_running, is_task, time_of
from polity_cli.services.units.resources.stop_steps import LONGEST_RETRY_S, StopSteps
from polity_cli.system import processes, systemd
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import ActiveState, ServiceType, State, SubState, UnitResult, is_down

_LEFTOVER_GRACE_S = 4.0
"""How long the remaining processes of a crashed service may take to exit before a restart kills them."""


class ServiceKind(ResourceKind):
    """An ordinary service. It has stopped when no process is left and no stop command is pending."""

    missing_unit_hint = "install it, or check the name with `systemctl list-unit-files`"
    missing_file_hint = "install the program"

    # Admission and inspection

    @override
    def check(self, state: State, state_dir: str) -> None:
        for part in systemd.show(parts_of(state), ["ActiveState"]):
            if is_running(state) and part["ActiveState"] == ActiveState.FAILED:
                raise BadInput(
                    f"{part['Id']} has failed, which polity would treat as a failure of {self.name}",
                    hint=f"`systemctl status {shell_word(part['Id'])}` shows why. Start it, or mask it if "
                    f"{self.name} does not need it",
                )
        if self._has_lost_its_daemon(state):
            raise BadInput(
                f"{self.name} is active without a process, which polity would treat as a failure",
                hint="restart it if its daemon has died, or set Type=oneshot if it has no daemon",
            )

    @override
    def problems(self, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
        state = states[self.name]
        if re.search(RUNS_POLITY, state["ExecStart"]):
            where = f"`systemctl cat {shell_word(self.name)}` shows where it calls polity"
            hint = (
                f"{where}. Remove that call (for example, a role.conf drop-in), and run `systemctl "
                "daemon-reload`"
            )
            yield ServiceProblem(Effect.DOUBTFUL, f"{self.name} already runs under a role", hint)
        if is_task(state):
            hint = "schedule it with `polity job add` instead"
            yield ServiceProblem(
                Effect.UNFIT,
                f"{self.name} is a job that exits when it is done, not a long-running service",
                hint,
            )
        if "yes" in (state["RefuseManualStart"], state["RefuseManualStop"]):
            yield ServiceProblem(
                Effect.UNFIT,
                f"{self.name} refuses to be started or stopped",
                "add the unit that starts it instead",
            )
        yield from login_sessions.problems(state)

    @override
    def needed_file(self, state: State) -> str:
        if state["RootDirectory"] or state["RootImage"]:
            return ""
        program = re.match(r"\{ path=(/.*?) ; ", state["ExecStartPre"] or state["ExecStart"])
        return program[1] if program else ""

    @override
    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        yield from super().caveats(definition, state)
        if state["OnFailure"]:
            yield f"OnFailure= of {self.name} may not run any more, because polity handles its failures"

    @override
    def needs_fence(self, state: State) -> bool:
        return state["Type"] == ServiceType.ONESHOT and self._can_be_undone(state)

    @override
    def is_never_undone(self, state: State) -> bool:
        if state["Type"] != ServiceType.ONESHOT or self._can_be_undone(state):
            return False
        # A unit that only groups others, such as Debian's postfix.service, runs true(1).
        commands = systemd.commands_in(state["ExecStart"])
        return not all(re.fullmatch(r"(\S*/)?true", command.line) for command in commands)

    def _can_be_undone(self, state: State) -> bool:
        return bool(state["ExecStop"] or state["ExecStopPost"])

    @override
    def may_outlive_processes(self, state: State) -> bool:
        """Return whether a stop command suggests that the main process may be only a client of the server."""
        client_types = (ServiceType.SIMPLE, ServiceType.EXEC, ServiceType.ONESHOT)
        return self._can_be_undone(state) and state["Type"] in client_types

    @override
    def stays_active_if_omitted(self, state: State) -> bool:
        return state["Type"] == ServiceType.ONESHOT

    # Files

    @override
    def drop_in(self, managed_service: ManagedService, definition: Definition, state: State) -> str:
        text = ""
        for earlier in definition.units[: definition.units.index(self.name)]:
            text += f"After={earlier}\n"
        for mount in definition.mounts_before(self.name):
            text += _mount_dependency_settings(mount)
        for socket in sockets_of(state):
            text += f"Wants={socket}\n"
        # systemd stops a bound service before the supervisor unmounts, so one that a mount needs is unbound.
        if self.name not in definition.before_mounts:
            text += f"BindsTo={managed_service.supervisor}\nAfter={managed_service.supervisor}\n"
        text += f"""StartLimitIntervalSec=0

[Service]
EnvironmentFile=-{managed_service.permit}
# A unit that ends by itself waits for a restart that never comes. So polity can tell that from a stop.
Restart={"on-failure" if state["Type"] == ServiceType.ONESHOT else "always"}
RestartSec=infinity
RestartPreventExitStatus=
"""
        text += login_sessions.mark_setting(self.name, state)
        # Since version 254, systemd lowers RestartSec= to this limit. Earlier ones would warn of the keys.
        if state["RestartMaxDelayUSec"]:
            text += "RestartMaxDelaySec=infinity\nRestartSteps=0\n"
        return text

    @override
    def companions(self, state: State) -> list[str]:
        return [*sockets_of(state), *parts_of(state)]

    # While running

    @override
    def prepare_start(self, resources: ResourceContext) -> None:
        """Do nothing, because a service needs no preparation."""

    @override
    def observe(self, resources: ResourceContext, state: State) -> ResourceObservation:
        login_sessions.claim(state)  # a new session changes no state of the unit
        if self.name in resources.definition.units and self._has_lost_its_daemon(state):
            return ResourceObservation(lost=f"{self.name} has no process left")
        return ResourceObservation()

    def _has_lost_its_daemon(self, state: State) -> bool:
        """Return whether only RemainAfterExit=, which most SysV scripts get, keeps a daemon's unit active."""
        has_exited = state["Type"] != ServiceType.ONESHOT and state["SubState"] == SubState.EXITED
        if not has_exited or cgroup.processes_in({state["ControlGroup"]} - {""}):
            return False
        return not (login_sessions.processes_of(state) or login_sessions.unproven_processes(state))

    @override
    def stop_crash_leftovers(self, resources: ResourceContext, state: State) -> bool:
        if is_running(state):  # the restart runs its stop commands
            return True
        if is_dying(state) or resources.processes_of(self.name):
            waited_s = monotonic() - time_of(state, "ActiveExit")
            if waited_s > _LEFTOVER_GRACE_S:
                resources.kill([self.name])
            # Like systemd's own restart, this does not wait for ever for a process that survives KILL.
            return waited_s > 2 * _LEFTOVER_GRACE_S and not is_dying(state)
        self._stop_external_leftovers(state)
        return True

    def _stop_external_leftovers(self, state: State) -> None:
        """Stop what a crash has left outside the control group. An ordinary service has nothing there."""

    # Stopping

    @override
    def presence(self, resources: ResourceContext, state: State, *, is_thorough: bool) -> str:
        if not is_down(state):
            return activity(self.name, state)
        remaining = resources.processes_of(self.name)
        return f"{self.name} has left {processes.describe(remaining)}" if remaining else ""

    @override
    def remove(self, resources: ResourceContext, state: State, steps: StopSteps) -> str:
        steps.ask_systemd(self.name, state)
        if remaining := resources.presence(self.name, state):
            self._force(resources, state, steps)
            return remaining
        return self._retry_pending_commands(state, steps) if self.name.endswith(".service") else ""

    def _force(self, resources: ResourceContext, state: State, steps: StopSteps) -> None:
        """Send SIGTERM, and later SIGKILL, to the processes that KillMode= has left running."""
        if not is_down(state):
            return
        remains = resources.processes_of(self.name)
        if self.name not in steps.sigterm_sent_s:
            steps.sigterm_sent_s[self.name] = monotonic()
            processes.signal_all(remains, signal.SIGTERM)
        elif remains and monotonic() > steps.sigterm_sent_s[self.name] + LONGEST_RETRY_S:
            steps.killed.add(self.name)
            processes.signal_all(remains, signal.SIGKILL)

    def _retry_pending_commands(self, state: State, steps: StopSteps) -> str:
        """Retry the stop commands that have not succeeded. Return a message if any is still pending."""
        pending = stop_commands.pending_commands_of(
            state, is_unhealthy=steps.is_unhealthy, was_killed=self.name in steps.killed
        )
        pending = pending or steps.pending_commands.get(self.name)
        if pending is None:
            return ""
        if self.name not in steps.pending_commands:
            logger.debug(
                "%s: %s= has to run again, because the unit's result is %s",
                self.name,
                pending.keys[0],
                state["Result"],
            )
        steps.pending_commands[self.name] = pending
        attempt = steps.attempts.get((self.name, "undo"))
        if not steps.skips_stop_commands:
            pending_message = f"{pending.keys[0]}= of {self.name} has not succeeded"
            if attempt is not None and not attempt.task.done():
                return pending_message
            if attempt is None or (pending.must_succeed and attempt.task.exception()):
                steps.attempt(self.name, "undo", partial(stop_commands.run, state, pending))
                return pending_message
        # Clear the failure, or the next supervisor would run the stop commands again.
        if state["Result"] != UnitResult.SUCCESS:
            systemd.systemctl("reset-failed", "--", self.name)
        return ""


def sockets_of(state: State) -> list[str]:
    return sorted(name for name in systemd.names_in(state["TriggeredBy"]) if name.endswith(".socket"))


def _mount_dependency_settings(mount: str) -> str:
    """Return the settings that keep a service from running without a mount, but never start the mount."""
    # PartOf= passes on a stop or a restart by systemctl, and StopPropagatedFrom= also a plain `umount`.
    text = f"PartOf={mount}\nStopPropagatedFrom={mount}\n"
    point = point_of(mount).replace("%", "%%")
    if not point.isprintable():  # conditions do not support escape sequences
        return text
    if point.endswith((" ", "\\")):  # systemd would strip the blank, or join the next line
        point += "/"
    return f"ConditionPathIsMountPoint={point}\n{text}"
