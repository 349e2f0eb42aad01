"""A process that can outlive an upgrade needs none of the package's files once it has started."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import late_imports
from tests.support.imports import PACKAGE

JOB = "job supervise --manual --at=@daily --time-zone=UTC --user=root --since=1"
PROCESSES = {
    "run": ("cli.runs.execution:execute", "run web -- true"),
    "job": ("cli.jobs.runner:run_of", f"{JOB} -- backup true"),
    "job with a service": ("cli.jobs.runner:run_of", f"{JOB} --with=db -- backup true"),
    "supervisor": ("services.units.supervisor.program:supervise", "service supervise --role web web.service"),
    "watchdog owner": ("services.units.watchdog_owner:serve", "service own-watchdog"),
    "guard": ("roles.guard.guard:run", "guard --state state --term 1 -- true"),
    "watcher": ("cli.roles.watch:connect_to_serf", "watch"),
}
"""For each kind of process, the function with which its work begins, and its command line."""

CHECK = """
import os, pkgutil, sys
from late_imports import files_needed_later

opened = set()
sys.addaudithook(lambda event, args: event == "open" and opened.add(str(args[0])))

def check(*args, **keywords):
    print(*files_needed_later(opened) or ["nothing"], sep="\\n", flush=True)
    os._exit(0)
"""
COMMAND = """
from polity_cli.cli.main import main

module, _, function = sys.argv.pop(1).partition(":")
setattr(pkgutil.resolve_name(f"polity_cli.{module}"), function, check)
main()
"""


def needed_later(program, folder, *args):
    (folder / "polity_cli").symlink_to(PACKAGE)
    env = {"PYTHONPATH": f"{folder}:{Path(late_imports.__file__).parent}", "POLITY_CONFIG": "/dev/null"}
    env |= {"POLITY_STATE_DIR": str(folder), "SERF_RPC_ADDR": "127.0.0.1:1"}
    command = [sys.executable, "-P", "-c", CHECK + program, *args]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)
    return done.stdout.strip() or done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("kind", PROCESSES)
def test_a_command_needs_no_file_later(kind, tmp_path):
    function, line = PROCESSES[kind]
    assert needed_later(COMMAND, tmp_path, function, *line.split()) == "nothing", "see polity_cli/preload.py"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["Polity", "PolityError"])
def test_a_program_needs_no_file_after_its_first_use_of_the_package(name, tmp_path):
    program = f"from polity_cli import {name}\ncheck()"
    assert needed_later(program, tmp_path) == "nothing", "see polity_cli/preload.py"


@pytest.mark.slow
def test_a_missing_module_and_an_unread_file_are_found(tmp_path):
    program = "import polity_cli.core.transport.questions, polity_cli.monitoring.http.web\ncheck()"
    found = needed_later(program, tmp_path)
    assert "polity_cli.core.transport.exchange" in found
    assert "monitoring/http/page/page.js" in found
