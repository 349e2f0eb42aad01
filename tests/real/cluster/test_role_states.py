"""Every command on a role in every state, from its holder n1 and from the other node n2."""

import os
import re
from contextlib import ExitStack, contextmanager
from itertools import count

import click
import pytest
from click.testing import CliRunner

from polity_cli.cli.group import cli
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.devcluster import DevCluster
from polity_cli.roles.run import pins
from polity_cli.system.clock import Deadline
from tests.cli.on_nodes import bootstrap_with_one_to_spare, run
from tests.real.cluster.runs import running
from tests.support.forked_commands import run_on
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY
from tests.support.sessions import session_on

TABLE = """
                       elected leased kept   halted lock   manual sudo   idle   job    service paused pinned
who                    0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  4=/4=  0=/0=  0=/0=   4=/4=  0=/0=
log                    0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=   0=/0=  0=/0=
slots                  4=/4=   4=/4=  4=/4=  4=/4=  4=/4=  4=/4=  4=/4=  0=/0=  0=/0=  4=/4=   0=/0=  4=/4=
clear                  0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=   0=/0=  0=/0=
elect                  0=/3=   0=/3=  0=/3=  0=/3=  3=/3=  3=/3=  3=/3=  0h/0o  3=/3=  0=/3=   3=/3=  0=/3=
elect --take-over      0=/3=   0=/3=  0=/3=  0=/3=  3=/3=  3=/3=  3=/3=  0h/0o  3=/3=  0=/3=   3=/3=  0=/3=
elect --lease          0=/3=   0=/3=  0=/3=  0=/3=  3=/3=  3=/3=  3=/3=  0h/0o  3=/3=  0=/3=   3=/3=  0=/3=
resign                 0-/3=   0-/3=  0-/3=  0-/3=  0-/3=  0-/3=  0-/3=  4=/4=  0-/3=  0-/3=   3=/3=  3=/3=
recall                 0-/0-   0-/0-  0-/0-  0-/0-  0-/0-  0-/0-  0-/0-  4=/4=  0-/0-  0-/0-   3=/3=  3=/3=
transfer               0o/0o   0o/0o  0o/0o  0o/0o  2=/2=  2=/2=  2=/2=  4=/4=  2=/2=  2=/2=   3=/3=  3=/3=
transfer --force       0o/0o   0o/0o  0o/0o  0o/0o  0o/0o  0o/0o  0o/0o  4=/4=  0o/0o  0o/0o   3=/3=  3=/3=
run                    2=/3=   2=/2=  0-/3=  3=/3=  3=/3=  3=/3=  3=/3=  0-/0-  3=/3=  3=/3=   3=/3=  3=/3=
run --slot-id          2=/3=   2=/3=  0-/3=  3=/3=  3=/3=  3=/3=  3=/3=  0-/0-  3=/3=  3=/3=   3=/3=  3=/3=
run --keep             0h/3=   2=/2=  0h/3=  3=/3=  3=/3=  3=/3=  3=/3=  0h/0o  3=/3=  3=/3=   3=/3=  3=/3=
run --keep-on-failure  2=/3=   2=/2=  0-/3=  0-/3=  3=/3=  3=/3=  3=/3=  0-/0-  3=/3=  3=/3=   3=/3=  3=/3=
run --service          0-/3=   0-/3=  0-/3=  3=/3=  3=/3=  3=/3=  3=/3=  0-/0-  3=/3=  3=/3=   3=/3=  3=/3=
pause                  0P/0P   0P/0P  0P/0P  0P/0P  3=/3=  3=/3=  3=/3=  0P/0P  3=/3=  0P/0P   0=/0=  3=/3=
pause --force          0P/0P   0P/0P  0P/0P  0P/0P  0P/0P  0P/0P  0P/0P  0P/0P  0P/0P  0P/0P   0=/0=  3=/3=
resume                 0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=   0-/0-  0=/0=
pin                    2=/2=   2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=   2=/2=  3=/3=
unpin                  2=/2=   2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=  2=/2=   2=/2=  3u/3u
service unblock --yes  0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=   0=/0=  0=/0=
rebalance              0=/0=   0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=  0=/0=   0=/0=  0=/0=
forget                 3=/3=   3=/3=  3=/3=  3=/3=  3=/3=  3=/3=  3=/3=  0-/0-  3=/3=  3=/3=   3=/3=  3=/3=
drain                  3=/3=   3=/3=  3=/3=  3=/3=  3=/3=  3=/3=  3=/3=  0=/0=  3=/3=  3=/3=   0=/0=  3=/3=
drain --force          0-/0-   0-/0-  0-/0-  0-/0-  0-/0-  0-/0-  0-/0-  0=/0=  0-/0-  0-/0-   0=/0=  3=/3=
"""
"""Each cell has the result on n1, and then on n2: the exit status, and the holder afterwards.

`=` is the same tenure as before, `-` is a new vacancy, and `P` is a pause. `h` is a new term of n1, and `o`
is one of the other node. `u` means that the pin has ended. `leased` is an election with --lease. `idle` is a
job between its runs, whereas the locks, `job` and `service` are running. The lock `manual` has
--no-take-over, and `sudo` is an ordinary user's lock around sudo. The pinned role has no supervisor, so `pin`
and `unpin` get no confirmation.
"""
_HEADING, *_LINES = TABLE.strip().splitlines()
STATES, _ROWS = _HEADING.split(), [re.split(" {2,}", line) for line in _LINES]
CELLS = {command: dict(zip(STATES, cells, strict=True)) for command, *cells in _ROWS}

ARGUMENTS = {
    "elect --lease": "60 ROLE",
    "rebalance": "",
    "transfer": "ROLE --to n2",
    "transfer --force": "ROLE --to n2",
    "run": "ROLE true",
    "run --slot-id": "2 ROLE true",
    "run --keep": "ROLE true",
    "run --keep-on-failure": "ROLE true",
    "run --service": "--wait-for LIMIT ROLE true",
    "pause": "ROLE --timeout LIMIT",
    "pin": "ROLE --timeout LIMIT",
    "unpin": "ROLE --timeout LIMIT",
    "drain": "n1 --timeout LIMIT",
    "drain --force": "n1",
}
"""The rest of the command line, unless it is only the role. LIMIT is short if the wait cannot succeed."""

_IDLE_HOLDER = dict.fromkeys(("elected", "leased", "kept", "halted"), "elected, kept or halted role")
_TASKS = "lock", "manual", "sudo", "job"
_RUNNING = dict.fromkeys((*_TASKS, "service"), "running lock, job or service")
MENTIONS = {
    "resign": _IDLE_HOLDER | _RUNNING,
    "recall": _IDLE_HOLDER | _RUNNING,
    "transfer": _IDLE_HOLDER | _RUNNING,
    "drain": _IDLE_HOLDER | dict.fromkeys(_RUNNING, "Stop jobs, locks, and services"),
    "pause": _IDLE_HOLDER
    | dict.fromkeys(_TASKS, "Stop a running job or lock")
    | {"service": "A service is stopped"},
    "run": {
        "elected": "If this node was elected, a service or --keep takes the role over",
        "leased": "If this node was elected, a service or --keep takes the role over",
        "kept": "take over a role that this node has kept",
        "halted": "until a repetition succeeds",
    },
    "resume": {"paused": "Undo `polity pause`"},
    "unpin": {"pinned": "Undo `polity pin`"},
}
"""The words with which a command's help announces that it ends a state."""

NOT_IN_TABLE = {
    "watch",
    *(f"job {name}" for name in ("add", "history", "logs", "remove", "run")),
    *(f"service {name}" for name in ("accept-loss", "reload")),
}
"""`watch` never exits, `job history` ignores roles, and the others act on their own machine."""

ALWAYS_TESTED = "elected", "lock", "service", "paused"
"""Each state takes about half a minute, so only a release tests the others."""

WORKING = {
    "lock": (),
    "manual": ("--no-take-over",),
    "sudo": (),
    "job": ("--slot-id", "1"),
    "service": ("--service",),
    "pinned": ("--service",),
}
_CHANGE_OTHER_REGISTERS = "elect --lease", "run --slot-id", "run --service"
_numbers = count()


@pytest.fixture(scope="module")
def nodes():
    with DevCluster(3, voters="agent") as cluster:
        yield bootstrap_with_one_to_spare(cluster)


@pytest.fixture
def sudo(tmp_path):
    """A stand-in, because polity goes by the name. Its command can be stopped at the end of each case."""
    path = tmp_path / "sudo"
    path.write_text('#!/bin/sh\nexec "$@"\n')
    path.chmod(0o755)
    return str(path)


@contextmanager
def role_in(state, n1, sudo):
    """Yield a new role in this state, and leave nothing on n1 that a drain would find."""
    role = f"role{next(_numbers)}"
    with ExitStack() as stack:
        stack.callback(run_on, n1, "forget", role)
        stack.callback(run_on, n1, "recall", role)
        if state in WORKING:
            prefix, user = ((sudo,), AS_NOBODY) if state == "sudo" else ((), ())
            command = *prefix, "sh", "-c", "echo up; exec sleep 600"
            words = role, *WORKING[state], "--check", "0.5", *command
            process = stack.enter_context(running(n1, *words, user=user))
            stack.callback(process.communicate, timeout=60)
            stack.callback(process.terminate)
            assert process.stdout.readline() == "up\n"
            with session_on(n1) as session:
                assert session.tenure_of(role).kind.forbids_take_over == (state in ("manual", "sudo"))
        match state:
            case "elected":
                run(n1, "elect", role, code=0)
            case "leased":
                run(n1, "elect", role, "--lease", "600", code=0)
            case "kept":
                run(n1, "run", role, "--keep", "true", code=0)
            case "halted":
                run(n1, "run", role, "--keep-on-failure", "false", code=1)
            case "idle":
                run(n1, "run", role, "--slot-id", "1", "true", code=0)
            case "paused":
                run(n1, "run", role, "--slot-id", "1", "true", code=0)
                run(n1, "pause", role, code=0)
            case "pinned":
                stack.enter_context(pinned(n1, lock_of(role)))
        yield role


@contextmanager
def pinned(node, lock):
    """Write the pin that a supervisor would. It needs systemd, so a command stands in for the service."""
    with session_on(node) as session:
        with session.changing_work_locks():
            held = session.elect(lock).tenure
        pins.pin(session, lock, held, "", Deadline(30))
        yield
        with session.changing_work_locks():
            session.recall(lock)


def tenures_of(session, role):
    return session.tenure_of(role), session.tenure_of(lock_of(role))


def change(before, after):
    (old_role, old_lock), (role, lock) = before, after
    if old_lock.is_pinned and not lock.is_pinned:
        return "u"
    return "=" if role == old_role else {None: "-", PAUSED: "P", "n1": "h", "n2": "o"}[role.holder]


def results(nodes, session, state, sudo):
    """Yield the exit status and the holder for each command and node. An untouched role is used again."""
    with ExitStack() as stack:
        role = None
        for command, row in CELLS.items():
            cell = []
            for node, expected in zip(nodes.nodes, row[state].split("/"), strict=False):
                role = role or stack.enter_context(role_in(state, nodes["n1"], sudo))
                line = f"{command} {ARGUMENTS.get(command, 'ROLE')}".replace("ROLE", role)
                before = tenures_of(session, role)
                done = run_on(node, *line.replace("LIMIT", "20" if expected[0] == "0" else "3").split())
                after = tenures_of(session, role)
                cell.append(f"{done.returncode}{change(before, after)}")
                if line.startswith("drain"):
                    run(node, "undrain", "n1", code=0)
                if after != before or command in _CHANGE_OTHER_REGISTERS:
                    stack.close()
                    role = None
            yield command, "/".join(cell)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "state",
    [state if state in ALWAYS_TESTED else pytest.param(state, marks=pytest.mark.release) for state in STATES],
)
def test_each_command_has_its_status_and_leaves_its_holder(nodes, state, sudo):
    if state == "sudo":
        demand(None if os.geteuid() == 0 else "only root can run a lock as another user")
    with session_on(nodes["n3"]) as session:
        found = dict(results(nodes, session, state, sudo))
    assert found == {command: row[state] for command, row in CELLS.items()}


@pytest.mark.parametrize("command", CELLS)
def test_no_command_ends_a_state_that_its_help_does_not_mention(command):
    """An idle job has no holder, so a command that takes its role ends nothing."""
    name = command.split()[0]
    page = " ".join(CliRunner().invoke(cli, [name, "--help"]).output.split())
    assert page.startswith("Usage:")
    for state, cell in CELLS[command].items():
        if state != "idle" and cell.count("=") < 2:
            assert MENTIONS[name][state] in page


def commands_on_a_role(group, prefix=""):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from commands_on_a_role(command, f"{name} ")
        elif any(isinstance(it, click.Argument) and it.name in ("role", "roles") for it in command.params):
            yield prefix + name


def test_the_table_has_every_command_on_a_role():
    assert set(commands_on_a_role(cli)) - {command.split(" --")[0] for command in CELLS} == NOT_IN_TABLE
