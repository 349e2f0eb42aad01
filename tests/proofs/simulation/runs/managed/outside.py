"""Work outside a unit's control group, which systemd does not end: in a login session, and in a container."""

import json
from signal import SIGKILL

from polity_cli.services.units.resources.stacks import LABEL
from polity_cli.system.logind import LoginSession
from tests.proofs.simulation.runs.managed.units import STACK, WITH_SESSION

_COMPOSE_UP = "{ argv[]=docker compose -p shop up -d ; ignore_errors=no ; pid=0 ; code=exited ; status=0 }"


class Logind:
    """Each start of `WITH_SESSION` opens a session, with the main process and a worker that ignores TERM."""

    def __init__(self, systemd, on_change):
        self.workers = {}
        """The session of each worker, by its process ID."""
        self._systemd = systemd
        self._on_change = on_change
        self._starts = 0
        self._unit = systemd.units[WITH_SESSION]
        self._unit.other_properties["PAMName"] = "app"
        systemd.on_change.append(self._open_session)

    def processes_in(self, groups):
        found = set()
        for pid, session in self.workers.items():
            if session.control_group in groups:
                found.add(pid)
                found |= {session.leader} & {self._unit.main_pid}
        return found

    def signal_all(self, pids, number):
        if number == SIGKILL and self.workers.keys() & pids:
            self.workers = {pid: session for pid, session in self.workers.items() if pid not in pids}
            self._on_change(self._unit)

    def _open_session(self, unit):
        if unit is not self._unit or unit.starts == self._starts:
            return
        self._starts = unit.starts
        variables = dict(word.split("=") for word in unit.settings.words("Environment"))
        self.workers[self._systemd.new_pid()] = LoginSession(
            id=f"c{unit.starts}",
            opened_us=self._systemd.timestamp_us(),
            control_group=f"/user.slice/session-c{unit.starts}.scope",
            pam_service="app",
            desktop=variables.get("XDG_SESSION_DESKTOP", ""),
            leader=unit.main_pid,
            has_terminal=False,
        )


class Docker:
    """Runs the one container of `STACK`, which has `restart: unless-stopped`. The unit has no ExecStop=."""

    def __init__(self, systemd, on_change):
        self.pid = 0
        self.traces = {}
        self._systemd = systemd
        self._on_change = on_change
        self._unit = systemd.units[STACK]
        self._unit.other_properties["ExecStart"] = _COMPOSE_UP
        systemd.on_change.append(self._compose_up)

    def start_container(self):
        self._set_pid(self.pid or self._systemd.new_pid())

    def start_time(self, pid):
        return "1" if pid == self.pid else ""

    def run(self, verb, *_):
        """Answer like the client."""
        if verb == "ps":
            return "web\tshop\t/\tcompose.yaml\tweb" if self.traces else ""
        if verb == "container":
            return json.dumps([self._details()])
        if verb == "compose":
            return "services:\n  web:\n    restart: unless-stopped\n"
        assert verb in ("stop", "kill")
        self._set_pid(0)
        return ""

    def _compose_up(self, unit):
        if unit is self._unit and unit.sub_state == "start":
            self.start_container()

    def _set_pid(self, pid):
        self.pid = pid
        self.traces = {"runc": self._systemd.now()}
        self._on_change(self._unit)

    def _details(self):
        status = "running" if self.pid else "exited"
        return {
            "Name": "/web",
            "State": {"Status": status, "ExitCode": 137, "Pid": self.pid, "StartedAt": "2001-01-01T00:00Z"},
            "Config": {"Labels": {f"{LABEL}service": "web"}},
            "HostConfig": {"RestartPolicy": {"Name": "unless-stopped"}, "PortBindings": None},
        }
