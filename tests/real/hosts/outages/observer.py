"""Looks at the hosts through /proc and control groups. It starts no process, and asks polity nothing."""

import re
import shlex
import threading
from glob import glob
from itertools import chain
from pathlib import Path

from tests.real.hosts.machine import SHARED_DISK, Host, Site
from tests.real.hosts.outages import checkers
from tests.real.hosts.outages.view import (
    ADDRESSES,
    COLD,
    JOBS,
    MOUNT,
    SERVICES,
    Internals,
    Line,
    Machine,
)
from tests.real.hosts.outages.workload import FAILURE_FLAG, LONG_JOB_FLAG, SHARED
from tests.real.hosts.outages.writes import Write, WriteChecker

_LOOK_S = 0.1
"""Each service needs three times as long to stop, so a start that does not wait for that is seen."""


def read(path) -> str:
    """The content of a file, or "" if the file or its process is gone."""
    try:
        with open(path, errors="backslashreplace") as file:
            return file.read()
    except OSError:
        return ""


def running_on(host: Host) -> dict[str, int]:
    running = {}
    if not host.is_on:
        return running
    for unit in SERVICES:
        for pid in read(f"{host.cgroup}/system.slice/{unit}/cgroup.procs").split():
            if "\0serve\0" in read(f"/proc/{pid}/cmdline"):
                running[unit] = int(pid)
    for mount in read(f"/proc/{host.pid}/mountinfo").splitlines():
        if " /var/data " in mount:
            running[MOUNT] = int(mount.split()[0])
    routes = read(f"/proc/{host.pid}/net/fib_trie")
    for address in chain(*ADDRESSES.values()):
        if f" {address.partition('/')[0]}\n" in routes:
            running[address] = 0
    return running


def machine_of(host: Host) -> Machine:
    root = Path(f"/proc/{host.pid}/root")
    units = root / "etc/systemd/system"
    supervisors = filter(None, map(_command_of, units.glob("polity-service@*.service")))
    jobs = {role: _command_of(units / f"polity-job@{role}.service") for role in JOBS}
    folders = units, root / "usr/local/lib/systemd/system"
    drop_ins = set(chain(*(folder.glob("*.d/zz-polity.conf") for folder in folders)))
    of_removals = {path for path in drop_ins if read(path).startswith("# Written by `polity service remove`")}
    running = running_on(host)
    servers = running.keys() & SERVICES
    runs_cold_backup = bool(glob(f"{host.cgroup}/system.slice/**/polity-job*{COLD}*", recursive=True))
    return Machine(
        running=running,
        services={re.search(r"--role=(\w+)", text)[1]: Line.of(shlex.split(text)) for text in supervisors},
        jobs={role: command for role, command in jobs.items() if command},
        guarded=frozenset(path.parent.stem for path in drop_ins - of_removals),
        removed=frozenset(path.parent.stem for path in of_removals),
        broken=frozenset(unit for unit in SERVICES if (root / f"var/broken-{unit}").exists()),
        job_runs=tuple(read(root / "var/job-runs").split()),
        options=_options_of(root),
        runs_cold_backup=runs_cold_backup,
        runs_long_backup=runs_cold_backup and Path(f"{root}{LONG_JOB_FLAG}").exists(),
        in_transition=frozenset(
            unit for unit in servers if read(f"/proc/{running[unit]}/comm") != "serving\n"
        ),
        is_disk_full=Path(f"{root}{SHARED_DISK}/ballast").exists(),
        planned_failure=read(f"{root}{FAILURE_FLAG}"),
    )


def _options_of(root: Path) -> frozenset[str]:
    voter = read(root / "etc/serf/polity.json")
    addresses = re.findall(r'"bind": "(.*)"', read(root / "etc/serf/polity-node.json"))
    options = {f"--address={address}" for address in addresses}
    options.add("--vote" if '"voter"' in voter else "--no-vote")
    if "[http]" in read(root / "etc/polity/polity.toml"):
        options.add("--http")
    return frozenset(options)


def internals_of(host: Host) -> Internals:
    if not host.is_on:
        return Internals()
    supervisors = set()
    daemons = {}
    for pid in read(f"/proc/{host.pid}/task/{host.pid}/children").split():
        command = read(f"/proc/{pid}/cmdline")
        mark = f"{pid} {hash(read(f'/proc/{pid}/auxv'))}"  # each `exec` draws new addresses
        if found := re.search(r"supervise\0--role=(\w+)", command):
            supervisors.add((found[1], mark))
        elif found := re.search(r"(polity|serf)\0agent", command):
            daemons[found[1]] = mark
    ports = re.findall(r":(\w{4}) 0+:0000 0A", read(f"/proc/{host.pid}/net/tcp"))
    return Internals(
        supervisors=frozenset(supervisors),
        agent=daemons.get("polity", ""),
        serf=daemons.get("serf", ""),
        ports=frozenset(int(port, 16) for port in ports),
        state_files=frozenset(path.name for path in Path(f"/proc/{host.pid}/root/var/lib/polity").glob("*")),
    )


def _command_of(unit_file: Path) -> str:
    found = re.search(r"^ExecStart=(.*)", read(unit_file), re.MULTILINE)
    return found[1] if found else ""


class Lookout:
    """Watches for work on two nodes, also while a command runs, and checks all writes. A context manager."""

    def __init__(self, site: Site) -> None:
        self.writes = WriteChecker()
        self._site = site
        self._offsets: dict[Path, int] = {}
        self._findings: set[str] = set()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self) -> Lookout:
        self._thread.start()
        return self

    def __exit__(self, *error) -> None:
        self._ended.set()
        self._thread.join()

    def findings(self) -> list[str]:
        assert self._thread.is_alive()
        self._findings.update(self._check_new_writes())
        jobs = read(self._site.shared / "overlaps").split()
        return [*sorted(self._findings), *(f"O1: the job {role} ran twice at once" for role in jobs)]

    def _check_new_writes(self) -> list[str]:
        writes = [Write(*line.split()) for line in self._new_lines(self._site.shared / "writes")]
        records = {SHARED: self._new_lines(self._site.shared_disk / "records")}
        for host in self._site.hosts:
            folder = host.var_folder()
            records[host.name] = self._new_lines(folder / "records") + self._new_lines(
                folder / "data/records"
            )
        return self.writes.check(writes, records)

    def _new_lines(self, path: Path) -> list[str]:
        """Return the complete lines that were appended to a file since the previous call."""
        if not path.exists():
            return []
        offset = self._offsets.get(path, 0)
        with path.open("rb") as file:
            file.seek(offset)
            lines = [line for line in file.read().splitlines(keepends=True) if line.endswith(b"\n")]
        self._offsets[path] = offset + sum(map(len, lines))
        return [line.decode().strip() for line in lines]

    def _watch(self) -> None:
        while not self._ended.wait(_LOOK_S):
            first = self._look()
            if any(checkers.on_two_nodes(first, first)):
                self._findings.update(checkers.on_two_nodes(first, self._look()))

    def _look(self) -> dict[str, dict[str, int]]:
        return {host.name: running_on(host) for host in self._site.hosts}
