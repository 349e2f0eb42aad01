"""A node without systemd and cluster, on which the real `add` commands plan their files."""

import os
import re
import shutil
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from io import BytesIO, StringIO, TextIOWrapper
from pathlib import Path

import pytest

from polity_cli.cli.common.interruption import Interruption
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.group import cli
from polity_cli.core.wire.report import described
from polity_cli.errors import SerfError
from polity_cli.jobs.inventory import report_of
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.choice import TIMERS
from polity_cli.jobs.schedulers.timers import install, on_calendar
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.services.units import managed_service
from polity_cli.services.units.dropins import layout
from polity_cli.services.units.fences import watchdog
from polity_cli.services.units.resources import cgroup
from polity_cli.services.units.setup import address_conflicts, supervisor_state
from polity_cli.setup import not_carried
from polity_cli.system import systemd
from polity_cli.system.unit_files import FileChanges, apply


class PaperNode:
    """Has its units in `folder`, and each unit that is asked for."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.planned = FileChanges({}, [])
        self.properties: dict[str, dict[str, str]] = {}

    def polity(self, *words: str) -> tuple[int, bytes, str]:
        """Return exit code, stdout and stderr."""
        stdout = TextIOWrapper(BytesIO(), "ascii", "backslashreplace")
        stderr = StringIO()
        with redirect_stdout(stdout), redirect_stderr(stderr):
            code = cli.main(list(words), prog_name="polity", standalone_mode=False)
        stdout.flush()
        return code, stdout.buffer.getvalue(), stderr.getvalue()

    def add(self, group: str, verb: str, *words: str) -> list[str]:
        """Write what the command would write, and return the paths that change."""
        code, _, stderr = self.polity(group, verb, "--dry-run", *words)
        assert code == 0, stderr
        assert all(path.startswith(str(self.folder)) for path in self.planned.paths)
        apply(self.planned)
        return self.planned.paths

    def units(self) -> dict[str, bytes]:
        """Return all files, without the time at which each job was added."""
        files = (path for path in self.folder.rglob("*") if path.is_file())
        return {str(path): re.sub(rb" --since=\d+ ", b" ", path.read_bytes()) for path in files}

    def options(self) -> list[tuple[str, ...]]:
        """Return the options of each role, as the node's report would have them."""
        services = [
            described(managed_service.SupervisorCommand.of(found.command()).shared_options())
            for found in managed_service.ManagedService.all()
        ]
        return [*services, *(report_of(TIMERS, units.definition()).options for units in JobUnits.all())]

    def wipe(self) -> None:
        shutil.rmtree(self.folder)
        self.folder.mkdir()

    def run(self, *words: str, timeout_s: float | None = None) -> str:
        if words[:2] != ("systemctl", "show") or "--" not in words:
            return ""
        return "\n\n".join(map(self._show, words[words.index("--") + 1 :]))

    def _show(self, unit: str) -> str:
        state = {"Id": unit, "LoadState": "loaded", "ActiveState": "inactive", "Type": "simple"}
        state["FragmentPath"] = f"/lib/systemd/system/{unit}"
        if unit.endswith(".mount"):
            state["Where"] = f"/srv/{unit}"
        return "\n".join(f"{key}={value}" for key, value in (state | self.properties.get(unit, {})).items())


@contextmanager
def paper_node(root: Path):
    node = PaperNode(root / "units")
    node.folder.mkdir()

    def noting(plan):
        def planned(*arguments):
            node.planned = plan(*arguments)
            return node.planned

        return planned

    def refuse(*_, **__):
        raise SerfError("this node has no Serf")

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", os.environ["PATH"])  # `job add` changes it
        patch.setattr(systemd, "FOLDER", str(node.folder))
        patch.setattr(managed_service, "FOLDER", str(node.folder))
        patch.setattr(systemd, "FALLBACK_UNIT_FOLDER", str(root / "lasting"))
        patch.setattr(systemd, "run", node.run)
        patch.setattr(systemd, "is_running", lambda: True)
        patch.setattr(choice, "uses_crontab", lambda _: False)
        patch.setattr(choice, "ask_presence", lambda _: None)
        patch.setattr(cgroup, "mount", lambda: "/sys/fs/cgroup")
        patch.setattr(address_conflicts, "check_here", lambda _: None)
        patch.setattr(watchdog, "check_trusted", lambda: None)
        patch.setattr(not_carried, "_serf_handlers", tuple)
        patch.setattr(on_calendar, "_lines_for_clock_changes", lambda *_: [])  # they take long to find
        patch.setattr(os, "fsync", lambda _: None)
        patch.setattr(Invocation, "connect", refuse)
        patch.setattr(supervisor_state, "session_for", refuse)
        patch.setattr(Interruption, "abort_on_signal", lambda _: None)  # the signals stay with pytest
        patch.setattr(layout, "plan", noting(layout.plan))
        patch.setattr(install, "plan", noting(install.plan))
        yield node
