"""Finds the login sessions that belong to a service.

With PAMName= or su(1), pam_systemd(8) moves processes from the unit's control group into that of a session. A
session is attributed to the service only on one of two kinds of evidence, which the shell scripts in
`dropins/` also read:

- The *mark* is a variable in the unit's drop-in, which pam_systemd copies into logind's session record.
- A *claim* is a file recording that a session was seen to descend from the service. It covers followers, and
  services that started before the drop-in was installed.

Services such as sshd would pass both on to interactive users. The only sessions that count are therefore
those of the unit's own PAMName=, and those of su and similar programs that have no terminal.
"""

import os
import re
import signal
from collections.abc import Iterable, Iterator
from contextlib import suppress
from math import inf

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.services.units.resources import cgroup
from polity_cli.services.units.resources.states import time_of
from polity_cli.system import files, logind, processes, systemd
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.logind import LoginSession
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import State, SubState
from polity_cli.system.unit_files import read

PROPERTIES = (
    *("PAMName", "MainPID", "ExecStartPost", "InactiveExitTimestampMonotonic"),
    *("ActiveEnterTimestampMonotonic", "InactiveEnterTimestampMonotonic"),
)
MARK_VARIABLE = "XDG_SESSION_DESKTOP"
CLAIMS = "/run/polity-sessions"
GRACE_S = 5
"""The time between SIGTERM and SIGKILL for the workers of a service that has stopped."""
_MARK_PREFIX = "polity-"
_SU_SERVICES = ("su", "su-l", "runuser", "runuser-l", "sudo", "sudo-i")
_SU_CALL = re.compile(r"^(?!\s*#).*\b(su|runuser|sudo)\b", re.MULTILINE)
_BACKGROUND_S = 10.0
"""How long a start script may still be calling su after systemd counts its unit as started."""


class LeftoverWorkers:
    """Stops the processes that outlive their service in login sessions, while the node keeps the role.

    `stop_sessions.sh` usually gets there first, but only listed services that are known to need it have it.
    """

    def __init__(self) -> None:
        self.killed_s = 0.0
        """When the latest SIGKILL became due, or 0."""
        self._began_s = monotonic()
        self._kill_at_s: dict[str, float] = {}
        """When SIGKILL is due for each session that has received SIGTERM, by its control group."""

    def stop(self, states: Iterable[State]) -> bool:
        """Send the signals that are due, and return whether any worker was left. Raises OSError."""
        kill_at_s = {}
        for state in states:
            # A daemon that survived a restart before this supervisor began may be the one that is serving.
            if not systemd.is_down(state) and time_of(state, "InactiveEnter") < self._began_s:
                continue
            for session in _sessions_of(state):
                # The state may be outdated, so a later session could belong to the next start.
                if session.opened_us / 1e6 >= time_of(state, "InactiveEnter"):
                    continue
                pids = _processes_in([session]) - {0}
                if not pids or int(state["MainPID"] or 0) in pids:
                    continue
                group = session.control_group
                kill_at_s[group] = self._kill_at_s.get(group, monotonic() + GRACE_S)
                if group not in self._kill_at_s:
                    logger.info("stopping %s, which %s left behind", processes.describe(pids), state["Id"])
                    processes.signal_all(pids, signal.SIGTERM)
                elif monotonic() >= kill_at_s[group]:
                    processes.signal_all(pids, signal.SIGKILL)
                    self.killed_s = max(self.killed_s, kill_at_s[group])
        self._kill_at_s = kill_at_s
        return bool(kill_at_s)


def are_used_by(state: State) -> bool:
    """Return whether a service has a login session, or its start commands are likely to open one."""
    with suppress(OSError):
        return bool(state["PAMName"] or _sessions_of(state)) or _calls_su(state)
    return False


def mark_setting(unit: str, state: State) -> str:
    """Return the drop-in line that marks a unit's sessions, or "" if the unit sets the variable itself."""
    if re.search(rf"\b{MARK_VARIABLE}=(?!{_MARK_PREFIX})", state["Environment"]):
        return ""
    return f"Environment={MARK_VARIABLE}={_mark_of(unit)}\n"


def processes_of(state: State) -> set[int]:
    """Return the processes in the sessions of a service. Raises OSError."""
    return _processes_in(_sessions_of(state))


def kill(state: State) -> set[int]:
    """Kill the processes in a service's sessions, except for stop commands, and return their IDs."""
    with suppress(OSError):  # the stop tries again, and meanwhile counts the service as present
        # su clears the environment of its command, so only the leader shows that it is a stop command.
        to_kill = [session for session in _sessions_of(state) if not cgroup.is_stop_command(session.leader)]
        return cgroup.kill(session.control_group for session in to_kill)
    return set()


def claim(state: State) -> None:
    """Record a service's unmarked sessions, because their ancestry is lost when its main process exits."""
    with suppress(OSError):  # the next observation tries again
        for session in _sessions_of(state):
            if not _recorded_mark(session):
                os.makedirs(CLAIMS, 0o755, exist_ok=True)
                _remove_old_claims()
                text = f"{_mark_of(state['Id'])}\n{session.opened_us}\n"
                files.replace(f"{CLAIMS}/{session.id}", text.encode(), 0o644)


def unproven_processes(state: State) -> set[int]:
    """Return the processes that the latest start seems to have left in sessions. Never signal them.

    Another unit may have called su at the same time. Raises OSError.
    """
    orphans = [
        session
        for session in _candidates(state)
        if _opened_at_start(session, state, _BACKGROUND_S)
        and not _recorded_mark(session)
        and not _descends_from_service(session, state)
        and not session.has_terminal
        and session.leader not in _processes_in([session])
    ]
    if not orphans:
        return set()
    if state["PAMName"] or _calls_su(state):
        return _processes_in(orphans)
    # The start command may call su indirectly, through another script.
    if state["SubState"] == SubState.EXITED:
        return _processes_in(session for session in orphans if _opened_at_start(session, state, 0))
    return set()


def problems(state: State) -> Iterator[ServiceProblem]:
    """Yield a problem if a service seems to have processes that polity would not stop. Raises OSError."""
    if pids := unproven_processes(state):
        unit = state["Id"]
        yield ServiceProblem(
            Effect.UNGUARDED,
            f"{unit} seems to have left {processes.describe([min(pids)])} in a login session, where polity "
            "cannot stop it",
            f"polity must start the unit itself. Run `systemctl stop {shell_word(unit)}` and kill any "
            "leftovers, or it will run twice. Then add the unit, or start it if already added. If this "
            "recurs, replace su or sudo in the unit with `setpriv --reuid=USER --regid=GROUP --init-groups "
            "COMMAND`",
        )


def _mark_of(unit: str) -> str:
    return _MARK_PREFIX + unit.replace("\\", "+")  # logind refuses a backslash


def _sessions_of(state: State) -> list[LoginSession]:
    return [session for session in _candidates(state) if _belongs_to(session, state)]


def _candidates(state: State) -> Iterator[LoginSession]:
    """Yield the sessions that, judging by their type, this unit could have opened for its own processes."""
    if not state["Id"].endswith(".service"):
        return
    for session in logind.sessions():
        matches_pam_name = bool(state["PAMName"]) and session.pam_service == state["PAMName"]
        is_su_session = session.pam_service in _SU_SERVICES and not session.has_terminal
        if matches_pam_name or is_su_session:
            yield session


def _belongs_to(session: LoginSession, state: State) -> bool:
    if mark := _recorded_mark(session):
        return mark == _mark_of(state["Id"])
    return _descends_from_service(session, state)


def _recorded_mark(session: LoginSession) -> str:
    """Return the mark in logind's record or in a claim, or ""."""
    if session.desktop.startswith(_MARK_PREFIX):
        return session.desktop
    match read(f"{CLAIMS}/{session.id}").split():
        case [mark, opened_us] if opened_us == str(session.opened_us):
            return mark
    return ""


def _descends_from_service(session: LoginSession, state: State) -> bool:
    """Return whether the running processes prove that the service has opened this session."""
    main_pid = int(state["MainPID"] or 0)
    inside = _processes_in([session]) - {0}
    if main_pid in inside:
        # A PID file may also name a daemon that was started by hand.
        return main_pid == session.leader or _opened_at_start(session, state, 0)
    if session.leader not in inside:
        return False
    parents = cgroup.processes_in({state["ControlGroup"]} - {"", "/"})
    return any(session.leader in processes.children(parent) for parent in parents)


def _opened_at_start(session: LoginSession, state: State, margin_s: float) -> bool:
    began_s = time_of(state, "InactiveExit")
    ends_s = [time_of(state, event) for event in ("ActiveEnter", "InactiveEnter")]
    ended_s = min((end_s for end_s in ends_s if end_s >= began_s), default=inf)
    return 0 < began_s <= session.opened_us / 1e6 <= ended_s + margin_s


def _calls_su(state: State) -> bool:
    """Return whether a start command, or a script that it refers to, mentions su, runuser or sudo."""
    commands = systemd.commands_in(f"{state['ExecStartPre']} {state['ExecStart']} {state['ExecStartPost']}")
    lines = [command.line for command in commands]
    scripts = [_script_at(arg) for line in lines for arg in line.split() if arg.startswith("/")]
    return any(_SU_CALL.search(text) for text in [*lines, *scripts])


def _script_at(path: str) -> str:
    if os.path.isfile(path):
        with suppress(OSError), open(path, errors="replace") as file:
            if file.read(2) == "#!":
                return file.read(1 << 18)  # an archive may follow the script
    return ""


def _processes_in(sessions: Iterable[LoginSession]) -> set[int]:
    groups = [session.control_group for session in sessions]
    return cgroup.processes_in(groups) if groups else set()


def _remove_old_claims() -> None:
    for name in filter(str.isalnum, os.listdir(CLAIMS)):
        if not os.path.exists(f"{logind.RECORDS}/{name}"):
            os.unlink(f"{CLAIMS}/{name}")
