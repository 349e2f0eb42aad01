"""Library messages refer to the library's arguments, never to `polity run` or its options."""

import ast
import logging
import pickle
import re
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli import BadInput, Polity, PolityError
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.session import SessionOptions
from polity_cli.core.operations.library_errors import library_errors
from polity_cli.core.operations.seats import all_held
from polity_cli.devcluster import wait_for
from polity_cli.hints import WAIT_LONGER, library_text
from polity_cli.roles.run.acquiring.candidacy import _invisible_run_error
from polity_cli.roles.run.conflicts import already_running_error
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.waiting.wait_messages import WaitMessages
from tests.support.imports import PACKAGE, imports

OPERATORS_COMMAND = re.compile(r"(`|^)polity (?!run\b)[^`]*(`|$)")
FOR_COMMANDS = re.compile(r"(?<![\w-])--[a-z]|polity run|\b(?:the|this|a|its|same|another|one) command\b")

ONLY_COMMANDS = {
    "core/client/explain.py:recall_command": "part of an operator's command",
    "core/client/explain.py:manual_release_hint": "the holder of such a lock is always a command",
    "roles/run/releasing/release.py:after_work": "only a command leaves survivors",
    "core/client/local.py:open_ledger": "for --cached",
    "core/consensus/endings.py": "the reasons in a role's log are protocol",
    "core/operations/user_reasons.py": "the reasons in a role's log are protocol",
    "…automatically, add --take-over": "only `polity elect` asks for this hint",
    "core/client/setup_hints.py:missing_voters_hint": "an option of `polity agent`",
    "services/maintenance/wording.py:": "the holder that a drain waits for may be a command",
    "core/config/failover.py": "the configuration file has commands",
    "core/config/notify.py": "the configuration file has commands",
    "core/config/settings.py:namespace_option": "part of an operator's command",
    "services/maintenance/pin_cases.py": "the library cannot pin",
    "services/maintenance/idle_roles.py:_hint": "the holder of a kept lock is always a command",
    "monitoring/status/supervisor_problems.py:_down_under_pin": "the option of an operator's pin",
    "roles/run/releasing/abandoned_roles.py:_stop_survivors": "only a command leaves survivors",
    "roles/run/releasing/survivors.py:kill_survivors": "only a command leaves survivors",
    "roles/run/releasing/survivors.py:_stop_privileged_steps": "only a command leaves survivors",
    "roles/run/releasing/release.py:_report_halt": "only a command has --keep-on-failure",
    "roles/run/releasing/release.py:_why_halted": "only a command has --keep-on-failure",
    "roles/run/conflicts.py:halted_here_error": "only a command has --keep-on-failure",
    "roles/run/halts.py": "the holder of a halted role is always a command",
    "roles/run/reasons.py": "the reasons in a role's log are protocol",
    "roles/run/waiting/reload.py": "a block reloads no settings",
    "roles/run/slots/cron.py": "a block has no cron line",
    "roles/run/slots/runs.py:_how_to_run": "a block has no cron line",
    "roles/run/slots/runs.py:too_old": "a block has no cron line",
    **dict.fromkeys(
        (
            f"monitoring/status/{name}.py"
            for name in (
                "definition_problems",
                "elections",
                "holder_problems",
                "job_problems",
                "jobs_with_services",
                "work",
            )
        ),
        "the status describes the runs of the whole cluster",
    ),
    "monitoring/status/node_problems.py:no_token": "an option of `polity init` and `polity join`",
    "system/systemd.py": "the options of systemctl and journalctl",
    "testing/agents.py:_start": "an option of `polity found`, which it runs",
    "core/voter/identity.py:hint": "the options of `polity join`",
    "core/voter/ledger_files.py:check_not_remote": "only a rescue opens another node's ledger",
    "core/wire/accounts.py:": "the options of usermod and groupmod",
    "core/wire/report.py:": "the names of the options that the status compares",
    "core/wire/report.py:with_short_variable_hashes": "the name of an option in a report",
    "…--slot and cron differ": "a block has no cron line",
}
"""Files, functions and (after `…`) texts that the library imports, with the reason why they may stay."""


def speaks_of_commands(text):
    return bool(FOR_COMMANDS.search(OPERATORS_COMMAND.sub("", text)))


def library_files():
    """All files that the library imports, at any time."""
    found, waiting = set(), [PACKAGE / "api.py", *PACKAGE.glob("testing/*.py")]
    while waiting:
        if (path := waiting.pop()).exists() and path not in found and "devcluster" not in path.parts:
            found.add(path)
            modules = imports(ast.parse(path.read_text()))
            waiting += [PACKAGE.parent / Path(*module.split(".")).with_suffix(".py") for module in modules]
    return sorted(found)


def texts(node, function=""):
    """Yield each text other than a docstring with its function, and with `…` for what is filled in."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Call(func=ast.Name(id="Hint"), keywords=[for_library, *_]):
            yield from texts(for_library.value, function)
        case ast.Call(func=ast.Name(id="option_or_variable"), keywords=[]):
            yield function, "--option"
        case ast.Constant(value=str(text)):
            yield function, text
        case ast.JoinedStr(values=parts):
            yield function, "".join(it.value if isinstance(it, ast.Constant) else "…" for it in parts)
            for part in parts:
                if isinstance(part, ast.FormattedValue):
                    yield from texts(part.value, function)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from texts(child, node.name if isinstance(node, ast.FunctionDef) else function)


@pytest.fixture(scope="module")
def all_texts():
    return [
        (str(path.relative_to(PACKAGE)), function, text)
        for path in library_files()
        for function, text in texts(ast.parse(path.read_text()))
    ]


@pytest.mark.slow
def test_no_library_message_mentions_cli_commands(all_texts):
    found, excused = [], set()
    for file, function, text in all_texts:
        if speaks_of_commands(text):
            excuses = {
                it
                for it in ONLY_COMMANDS
                if it in (file, f"{file}:{function}") or (it.startswith("…") and it[1:] in text)
            }
            excused |= excuses
            found += [] if excuses else [f"{file}:{function}: {text}"]
    assert found == [], "use a Hint"
    assert excused == ONLY_COMMANDS.keys()


@pytest.mark.parametrize(
    ("make_error", "for_command", "for_library"),
    [
        (
            lambda: _invisible_run_error("db", "n1"),
            "a command may be running for db on n1, started by a `polity run` that is not visible from here",
            "work may be in progress for db on n1, in a process that is not visible from here",
        ),
        (
            lambda: all_held(Mock(node="n1"), Mock(role="db", held=[], seats=[1, 2], is_paused=False)),
            "all 2 seats of db are taken by runs on n1",
            "all 2 seats of db are taken by blocks or runs on n1",
        ),
    ],
)
def test_a_message_has_the_wording_of_its_interface(make_error, for_command, for_library, caplog):
    error = pickle.loads(pickle.dumps(make_error()))
    assert str(error) == for_command
    with caplog.at_level(logging.INFO, "polity"):
        WaitMessages(Frontend()).report_cause(Mock(role="db"), error)
    assert caplog.messages == [f"standing by for db: {for_library}"]
    with pytest.raises(PolityError), library_errors():
        raise error
    assert error.args == (for_library,)


@pytest.mark.parametrize(
    "call",
    [
        lambda it: Polity.connect(),
        lambda it: it.node,
        lambda it: it.tenure("job"),
        lambda it: it.status(),
        lambda it: it.run_election("job").result(),
        lambda it: it.hold("job", wait=False).acquire(),
        lambda it: it.watch("job"),
    ],
)
def test_every_library_entry_point_rewords_its_errors(call):
    with Polity() as polity, pytest.raises(PolityError) as caught:
        call(polity)
    assert "pass rpc_addr= or set SERF_RPC_ADDR" in caught.value.hint


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ({"max": 2, "slot": "1"}, "pass either slot or max"),
        ({"check_s": 5, "grace_s": 6}, "make grace_s at least twice check_s"),
    ],
)
def test_a_hint_names_the_arguments(arguments, hint):
    with Polity() as polity, pytest.raises(BadInput) as caught:
        polity.hold("job", **arguments)
    assert caught.value.hint == hint


def test_the_log_of_a_watch_is_reworded(caplog):
    with Polity() as polity, caplog.at_level(logging.INFO, "polity"):
        polity.node = "n1"  # as if Serf had stopped since
        with polity.watch("job"):
            wait_for(lambda: caplog.text, 20, "a warning")
    assert not speaks_of_commands(caplog.text)


def test_a_hint_keeps_both_texts_when_it_is_extended_and_pickled():
    error = PolityError("too slow", hint="first " + WAIT_LONGER + ", then " + WAIT_LONGER)
    hint = pickle.loads(pickle.dumps(error)).hint
    assert hint == "first wait longer with --timeout, then wait longer with --timeout"
    assert library_text(hint) == "first increase timeout_s, then increase timeout_s"


@pytest.mark.parametrize("role", ["--wait", "lock for another command"])
def test_a_role_that_looks_like_an_option_or_a_message_keeps_its_name(role):
    with pytest.raises(PolityError) as caught, library_errors():
        raise already_running_error(
            SimpleNamespace(node="n1", ledger_reader=LedgerReader(None), options=SessionOptions()), role
        )
    assert str(caught.value) == f"another block or run of {role} is already running on n1"
