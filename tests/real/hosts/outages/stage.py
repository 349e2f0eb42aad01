"""Sets up the hosts of a site, and carries out steps on them."""

import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from tests.real.hosts import fake_watchdog
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.outages import units
from tests.real.hosts.outages.observer import internals_of, machine_of, read
from tests.real.hosts.outages.steps import Action, Result, Step
from tests.real.hosts.outages.view import Machine
from tests.real.hosts.outages.workload import LARGE_DATA_FLAG

_HANGS_S = 180
"""Longer than any time-out of a command."""


class Stage:
    def __init__(self, site: Site) -> None:
        self.site = site
        self._cut: set[str] = set()
        self._off: dict[str, Machine] = {}
        self._status_servers: dict[str, subprocess.Popen] = {}
        set_up(site)
        for host in site.hosts:
            fake_watchdog.install(host)
            units.install(host)

    def machines(self) -> dict[str, Machine]:
        return {
            host.name: self._off.get(host.name) or machine_of(host)._replace(is_cut=host.name in self._cut)
            for host in self.site.hosts
        }

    def close(self) -> None:
        for server in self._status_servers.values():
            server.communicate()

    def status(self, node: str) -> tuple[int, str]:
        """The exit code and the output of `polity status --json`."""
        if node not in self._status_servers:
            words = "/opt/polity/bin/python", "-m", "tests.real.hosts.outages.status_server"
            self._status_servers[node] = self.site[node].start(words, stdin=subprocess.PIPE)
        server = self._status_servers[node]
        print(file=server.stdin, flush=True)
        output = ""
        for line in server.stdout:
            if line.strip("-\n").isdigit():
                return int(line), output
            output += line
        raise AssertionError(f"the status server of {node} has ended: {output}")

    def logs(self) -> dict[str, str]:
        return {host.name: host.log() for host in self.site.hosts}

    def take(self, step: Step) -> list[Result]:
        """Returns one result for each action."""
        for node, machine in self.machines().items():
            if machine.is_on:
                units.enable_managed(self.site[node], machine.guarded)
        first, *others = step.actions
        if step.signal:
            at_start = internals_of(self.site[first.node])
            output = self._interrupt(first, signal.Signals[step.signal], step.delay_s)
            result = self._act(first)._replace(at_start=at_start)
            return [result._replace(output=f"{output}-- again:\n{result.output}", is_repeated=True)]
        with ThreadPoolExecutor(1) as pool:
            later = [pool.submit(self._act, action, step.delay_s) for action in others]
            return [self._act(first), *(future.result() for future in later)]

    def _act(self, action: Action, delay_s: float = 0) -> Result:
        time.sleep(delay_s)
        host = self.site[action.node]
        at_start = internals_of(host)
        start_s = time.monotonic()
        if action.words:
            exit_code, output = _finish(host.start(action.words))
        else:
            self._handle_machine(action, host)
            exit_code, output = 0, ""
        result = Result(action, exit_code, output, time.monotonic() - start_s, self.machines())
        return result._replace(at_start=at_start, at_exit=internals_of(host))

    def _interrupt(self, action: Action, number: int, delay_s: float) -> str:
        """The delay begins after Python's start, which takes most of a command's time."""
        process = self.site[action.node].start(action.words)
        while process.poll() is None and not any(map(_is_at_work, _children(process.pid))):
            time.sleep(0.005)
        with suppress(subprocess.TimeoutExpired):
            process.wait(delay_s)
        _signal(process, number)
        exit_code, output = _finish(process)
        return f"{output}-- exit code {exit_code}\n"

    def _handle_machine(self, action: Action, host: Host) -> None:
        verb = action.verb
        match verb:
            case "cut" | "cut unseen":
                self._cut.add(host.name)
                self.site.cut(host, keep_carrier=verb == "cut unseen")
            case "reconnect":
                self.site.heal(host)
                self._cut.discard(host.name)
            case "pull plug":
                self._pull_plug(host)
            case "destroy":
                self._pull_plug(host)
                host.erase_state()
            case "shut down":
                self._shut_down(host)
            case "boot":
                self._boot(host)
            case "reboot":
                self._shut_down(host)
                self._boot(host)
            case "reset":
                self._pull_plug(host)
                self._boot(host)
            case "shut down site":
                self._power_cycle_site([float(delay) for delay in action.target.split()])
            case _:
                raise ValueError(verb)

    def _power_cycle_site(self, delays_s: list[float]) -> None:
        """Shut each host down after its delay, while the servers have a lot to save. Then boot them all."""
        for host in self.site.hosts:
            host.do(f"touch {LARGE_DATA_FLAG}")
        with ThreadPoolExecutor(len(delays_s)) as pool:
            list(pool.map(self._shut_down, self.site.hosts, delays_s))
        for host in self.site.hosts:
            self._boot(host)

    def _shut_down(self, host: Host, delay_s: float = 0) -> None:
        time.sleep(delay_s)
        done = host.run("systemctl start --job-mode=replace-irreversibly shutdown.target", timeout_s=_HANGS_S)
        assert done.returncode == 0, f"{host.name} does not shut down: {done.stderr}{host.log()[-4000:]}"
        self._pull_plug(host)

    def _pull_plug(self, host: Host) -> None:
        self._off[host.name] = machine_of(host)._replace(running={}, in_transition=frozenset(), is_on=False)
        self._cut.discard(host.name)
        if server := self._status_servers.pop(host.name, None):
            server.communicate()
        self.site.pull_plug(host)

    def _boot(self, host: Host) -> None:
        self.site.plug_in(host)
        del self._off[host.name]
        wait_for(lambda: host.property("polity", "ActiveState") == "active", _HANGS_S, "the agent's start")


def _children(pid: int) -> list[int]:
    return [int(child) for child in read(f"/proc/{pid}/task/{pid}/children").split()]


def _is_at_work(pid: int) -> bool:
    """Whether a command has started a program, or opened a socket."""
    with suppress(OSError):
        files = map(os.readlink, Path(f"/proc/{pid}/fd").iterdir())
        return bool(_children(pid)) or any(name.startswith("socket:") for name in files)
    return False


def _signal(process: subprocess.Popen, number: int) -> None:
    """Signals the process group of a command, as a terminal does."""
    if process.poll() is None:
        for pid in _children(process.pid):
            with suppress(ProcessLookupError):
                os.killpg(pid, number)


def _finish(process: subprocess.Popen) -> tuple[int, str]:
    try:
        output, _ = process.communicate(timeout=_HANGS_S)
    except subprocess.TimeoutExpired:
        _signal(process, signal.SIGKILL)
        output, _ = process.communicate()
    return process.returncode, output
