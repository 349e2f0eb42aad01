"""A user's configuration file that the system's file hides is reported, but only where that matters."""

from unittest.mock import Mock

import pytest

from polity_cli import Polity
from polity_cli.core.config import environment, hidden_file
from polity_cli.core.config.hidden_file import find_hidden_file, note_hidden_file
from polity_cli.errors import (
    BadConfiguration,
    NoQuorum,
    NotFounded,
    RoleTaken,
    SerfAuthError,
    SerfUnreachable,
)
from polity_cli.hints import LOCATION_VARIABLES
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec
from polity_cli.roles.run.waiting.wait_messages import WaitMessages
from tests.support.commands import NO_AGENT

TOKEN = 'rpc_auth_file = "token"\n'
NAMESPACE = 'namespace = "shop"\n'
NOTIFY = '[notify]\nurl = "http://localhost/SECRET"\n'


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Return a function that writes the system's and the user's file, and returns their paths."""
    paths = tmp_path / "system.toml", tmp_path / "polity" / "polity.toml"
    paths[1].parent.mkdir()
    for module in environment, hidden_file:
        monkeypatch.setattr(module, "SYSTEM_CONFIG", str(paths[0]))
    for name in LOCATION_VARIABLES.values():
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    def write(*texts):
        for path, text in zip(paths, texts, strict=True):
            if text is not None:
                path.write_text(text)
        return paths

    return write


def notes(error, **options):
    for _ in range(2):  # an error can pass several handlers
        note_hidden_file(error, **options)
    return getattr(error, "__notes__", [])


def test_the_ignored_settings_are_listed_without_their_values(write):
    _, own = write(NAMESPACE, f"{NAMESPACE}{TOKEN}[roles.web]\n{NOTIFY}")
    assert find_hidden_file().text.endswith(f"{own}, which sets rpc_auth_file, [roles.web], [notify]")


def test_an_invalid_file_is_reported_too(write):
    _, own = write("", "not = valid = toml")
    assert find_hidden_file().text.endswith(f"ignores {own}")


@pytest.mark.parametrize(
    "texts", [(None, TOKEN), ("", None), ("", "# a comment"), (NAMESPACE + NOTIFY, NOTIFY)]
)
def test_nothing_is_reported_unless_a_setting_is_lost(write, texts):
    write(*texts)
    assert find_hidden_file() is None


def test_a_link_to_the_systems_file_is_not_hidden(write):
    system, own = write(TOKEN, None)
    own.symlink_to(system)
    assert find_hidden_file() is None


@pytest.mark.parametrize(
    ("text", "kind", "count"),
    [
        (TOKEN, SerfAuthError, 1),
        (NAMESPACE, NotFounded, 1),
        (NAMESPACE, NoQuorum, 1),
        (NOTIFY, BadConfiguration, 1),
        (NOTIFY, SerfUnreachable, 0),
        (TOKEN, NoQuorum, 0),
        (NAMESPACE, RoleTaken, 0),
    ],
)
def test_an_error_mentions_the_file_if_a_setting_could_have_prevented_it(write, text, kind, count):
    write("", text)
    assert len(notes(kind("failed"))) == count


@pytest.mark.parametrize("option", ["config", "namespace"])
def test_an_explicit_choice_is_not_blamed_on_the_file(write, monkeypatch, option):
    write("", NAMESPACE)
    assert notes(NotFounded("failed"), **{option: "other"}) == []
    monkeypatch.setenv(LOCATION_VARIABLES[option], "other")
    assert notes(NotFounded("failed")) == []


def test_the_library_mentions_the_file(write, tmp_path):
    _, own = write(f'rpc_addr = "{NO_AGENT}"', 'rpc_addr = "127.0.0.1:8373"')
    with Polity(state_dir=str(tmp_path)) as polity, pytest.raises(SerfUnreachable) as raised:
        polity.run_election("web").result()
    assert str(own) in raised.value.__notes__[0]


def test_a_waiting_run_warns_of_the_file_but_not_of_a_note_about_the_holder(write):
    _, own = write("", TOKEN)
    frontend = Mock(Frontend, wraps=Frontend())
    taken = RoleTaken("n2 holds web")
    taken.add_note("n2 has held web since noon")
    for error in SerfAuthError("refused"), taken:
        WaitMessages(frontend).report_cause(RunSpec("web", CommandSpec(("true",)), Bounds()), error)
    first, second = (call.kwargs["hint"] for call in frontend.report.call_args_list)
    assert (str(own) in first, second) == (True, "")
