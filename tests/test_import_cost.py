"""The imports of processes that start often: `polity-hook`, and programs that use the Serf client."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

from polity_cli.consensus import messages as m
from polity_cli.consensus.describe import describe
from polity_cli.voter import hook
from polity_cli.wire import codec

HOOK = ", ".join(
    f"polity_cli.{name}"
    for name in ("voter.handler", "voter.ledger", "wire.codec", "config.settings", "voter.hook")
)
SLOW = {
    "asyncio",
    "click",
    "contextlib",
    "dataclasses",
    "enum",
    "hashlib",
    "importlib.metadata",
    "inspect",
    "json",
    "logging",
    "pathlib",
    "re",
    "requests",
    "shutil",
    "socket",
    "subprocess",
    "tempfile",
    "threading",
    "tomllib",
    "typing",
    "urllib",
    "uuid",
}


def modules_after(program, *, env=None, stdin=b""):
    """Run a program in a new interpreter, and return the modules that it has imported at its end."""
    report = "import os, sys; os.write(3, ' '.join(sys.modules).encode())"
    reading, writing = os.pipe()
    try:
        # With -S, modules that the .pth files of an editable install import do not count.
        done = subprocess.run(
            [sys.executable, "-S", "-c", f"import os; os.dup2({writing}, 3)\n{program}\n{report}"],
            env={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path), **(env or {})},
            input=stdin,
            capture_output=True,
            pass_fds=[writing],
            check=False,
        )
        assert done.returncode == 0, done.stderr.decode()
        return set(os.read(reading, 100_000).decode().split())
    finally:
        os.close(reading)
        os.close(writing)


def test_slow_modules_are_found():
    assert modules_after("import dataclasses, logging") & SLOW >= {"dataclasses", "logging", "inspect", "re"}


def test_the_hook_imports_no_slow_modules():
    modules = modules_after(f"import {HOOK}")
    assert {"polity_cli.voter.handler", "polity_cli.voter.ledger", "sqlite3", "msgpack"} <= modules
    assert modules & SLOW == set()


def test_the_hook_imports_only_os_before_it_redirects_its_output():
    """Serf takes everything that the hook prints as its answer, even the traceback of a failed import."""
    body = ast.parse(Path(hook.__file__).read_text()).body
    imports = [ast.unparse(node) for node in body if isinstance(node, ast.Import | ast.ImportFrom)]
    assert imports == ["from __future__ import annotations", "import os"]


def test_the_hook_imports_only_these_modules_of_polity():
    modules = {name for name in modules_after(f"import {HOOK}") if name.startswith("polity_cli")}
    assert modules == {
        "polity_cli",
        "polity_cli.config",
        "polity_cli.config.paths",
        "polity_cli.config.settings",
        "polity_cli.consensus",
        "polity_cli.consensus.acceptor",
        "polity_cli.consensus.ballot",
        "polity_cli.consensus.history",
        "polity_cli.consensus.horizon",
        "polity_cli.consensus.messages",
        "polity_cli.consensus.rollback",
        "polity_cli.consensus.slot",
        "polity_cli.consensus.tenure",
        "polity_cli.errors",
        "polity_cli.record",
        "polity_cli.voter",
        "polity_cli.voter.database",
        "polity_cli.voter.handler",
        "polity_cli.voter.hook",
        "polity_cli.voter.ledger",
        "polity_cli.voter.registers",
        "polity_cli.voter.schema",
        "polity_cli.wire",
        "polity_cli.wire.codec",
        "polity_cli.wire.fields",
    }


@pytest.mark.parametrize("message", [m.Read(b"a" * 8, b"", 0, ""), m.Fetch(b"a" * 8, b"", 0)], ids=describe)
def test_creating_a_ledger_and_answering_import_no_slow_modules(tmp_path, message):
    """Some functions import a slow module when they need it. An ordinary answer must not."""
    program = (
        "import os, sys\n"
        "from polity_cli.voter import handler\n"
        "from polity_cli.voter.ledger import Ledger\n"
        "ledger = Ledger.open(os.environ['LEDGER'], 'node-1')\n"
        "assert handler.answer(ledger, sys.stdin.buffer.read())\n"
    )
    modules = modules_after(program, env={"LEDGER": str(tmp_path / "x.ledger")}, stdin=codec.encode(message))
    assert modules & SLOW == set()


def test_the_serf_client_imports_no_slow_modules_except_for_sockets_and_threads():
    needed = modules_after("import msgpack, select, socket, threading")
    modules = modules_after("import polity_cli.serf.client, polity_cli.serf.follow")
    assert (modules - needed) & SLOW == set()


def test_a_plain_election_imports_nothing_that_only_parsers_need():
    rooms = "cli.plain", "cli.progress", "client.session", "serf.client"
    modules = modules_after(f"import {', '.join(f'polity_cli.{room}' for room in rooms)}")
    assert modules & {"click", "inspect", "json", "re", "signal", "tomllib", "typing"} == set()


def test_a_plain_run_imports_nothing_that_only_parsers_need(tmp_path):
    program = (
        "import polity_cli.cli.run_command, os\n"
        "from polity_cli.voter.run_locks import lock_run\n"
        "lock = lock_run(os.environ['PLACE'], 'polity', 'n1', 'job', agent=os.environ['PLACE'])\n"
        "lock.write('job', 7)\n"
        "lock.clear()\n"
        "assert lock.read() is None\n"
    )
    modules = modules_after(program, env={"PLACE": str(tmp_path)})
    assert modules & {"click", "hashlib", "inspect", "json", "re", "subprocess", "tomllib", "typing"} == set()


def test_settings_of_the_environment_need_no_parser():
    env = {"POLITY_CONFIG": os.devnull, "POLITY_TEND": "0"}
    modules = modules_after("from polity_cli.config.settings import load; load()", env=env)
    assert modules & SLOW == set()


def test_an_agent_keeps_small():
    """Each of these modules would take up to 2 MB for as long as the agent runs."""
    program = (
        "from polity_cli.agent import unused_packages\n"
        "from polity_cli.config.settings import load\n"
        "from polity_cli.system.preload import load_all\n"
        "load_all(*unused_packages(load()))\n"
    )
    modules = modules_after(program, env={"POLITY_CONFIG": os.devnull})
    assert {"polity_cli.transport.exchange", "polity_cli.membership.reconcile", "ssl"} <= modules
    costly = {
        "asyncio",
        "click",
        "dataclasses",
        "inspect",
        "logging",
        "pkgutil",
        "tomllib",
        "typing",
        "urllib",
    }
    assert modules & costly == set()
    assert not {name for name in modules if name.startswith(("polity_cli.http", "prometheus"))}
