"""The words that `systemctl` takes, and the text that it prints."""

from collections.abc import Sequence
from signal import Signals
from typing import TYPE_CHECKING, NamedTuple

from tests.proofs.simulator.systemd.jobs import Job
from tests.proofs.simulator.systemd.service import Service
from tests.proofs.simulator.systemd.transaction import Refused
from tests.proofs.simulator.systemd.unit import Unit

if TYPE_CHECKING:
    from tests.proofs.simulator.systemd.manager import Systemd

_NOT_FOUND = {"LoadState": "not-found", "ActiveState": "inactive", "SubState": "dead"}


class Request(NamedTuple):
    verb: str
    names: list[str]
    options: dict[str, str]

    @staticmethod
    def of(words: Sequence[str]) -> Request:
        verb, *names = (word for word in words if not word.startswith("--"))
        options = (word.partition("=") for word in words if word.startswith("--"))
        return Request(verb, names, {key: value for key, _, value in options})


def answer(systemd: Systemd, request: Request) -> str:
    """Carry out a request, and return the output. Raises Refused."""
    match request.verb:
        case "show":
            keys = dict.fromkeys(request.options["--property"].split(","))
            return "\n".join(_show(systemd, name, list(keys)) for name in request.names)
        case "list-jobs":
            return "".join(map(_job_line, systemd.jobs.queued))
        case "cat":
            return "".join(f"{unit.settings.text}\n" for unit in _units(systemd, request))
        case "start" | "stop" | "restart":
            jobs = submit(systemd, request)
            if "--no-block" not in request.options:
                _wait_for(systemd, jobs)
        case "reset-failed":
            for unit in _units(systemd, request):
                unit.reset_failed()
        case "kill":
            name = request.options.get("--signal", "TERM").removeprefix("SIG")
            for unit in _units(systemd, request):
                if isinstance(unit, Service):
                    unit.kill(Signals[f"SIG{name}"])
        case "daemon-reload":
            systemd.reload()
        case unknown:
            raise NotImplementedError(f"the model lacks `systemctl {unknown}`")
    return ""


def submit(systemd: Systemd, request: Request) -> list[Job]:
    """Queue a job for each unit. Raises Refused."""
    mode = request.options.get("--job-mode", "replace")
    jobs = [systemd.jobs.add(unit, request.verb, mode) for unit in _units(systemd, request)]
    systemd.settle()
    return jobs


def _units(systemd: Systemd, request: Request) -> list[Unit]:
    for name in request.names:
        if name not in systemd.units:
            raise Refused(f"Unit {name} not found.")
    return [systemd.units[name] for name in request.names]


def _wait_for(systemd: Systemd, jobs: list[Job]) -> None:
    systemd.wait_until(lambda: all(job.result for job in jobs))
    for job in jobs:
        if job.result == "dependency":
            raise Refused(f"A dependency job for {job.unit.name} failed.")
        if job.result != "done":
            raise Refused(f"Job for {job.unit.name} {job.result}.")


def _show(systemd: Systemd, name: str, keys: list[str]) -> str:
    unit = systemd.units.get(name)
    found = unit.properties() if unit else {"Id": name, **_NOT_FOUND}
    return "".join(f"{key}={found[key]}\n" for key in keys if key in found)


def _job_line(job: Job) -> str:
    state = "running" if job.is_running else "waiting"
    return f"{job.number} {job.unit.name} {job.kind} {state}\n"
