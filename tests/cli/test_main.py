"""The command line: wrong usage, bugs, and the locale."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.commands import answer_of
from tests.support.commands import polity_in_new_process as polity

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "page"),
    [
        ("voters add", "polity voters add"),
        ("voters rule", "polity voters rule"),
        ("voters nonsense", "polity voters"),
        ("elect", "polity elect"),
        ("--nonsense", "polity"),
    ],
)
def test_usage_errors_point_to_the_help_page_of_the_command(words: str, page: str) -> None:
    done = polity(*words.split())
    assert done.returncode == 2
    assert f"\n  see `{page} --help`\n" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        (),
        ("fly",),
        ("elect",),
        ("elect", "a", "b"),
        ("elect", "a", "--fly"),
        ("elect", "a", "--timeout", "0"),
        ("elect", "a", "--timeout", "nan"),
        ("elect", "a", "--timeout", "inf"),
        ("elect", "a", "--timeout", "soon"),
        ("recall", "a", "--term", "0"),
        ("recall", "a", "--holder", ""),
        ("found", "--expect", "0"),
        ("found", "--percent", "101"),
        ("found", "--min-votes", "0"),
        ("elect", ""),
        ("who", " a"),
        ("recall", "a\nb"),
        ("elect", "a" * 129),
        ("elect", b"\xff\xfe"),
        ("recall", "a", "--holder", b"\xff"),
        ("who", "a", "--namespace", "a/b"),
        ("who", "a", "--namespace", b"\xff"),
        ("who", "a", "--rpc-addr", "nowhere:"),
        ("who", "a", "--rpc-addr", b"\xff:1"),
        (b"\xff",),
        ("watch", ""),
        ("watch", "a", "--every", "0"),
        ("watch", "a", "--every", "nan"),
        ("watch", "--since", "a"),
        ("watch", "--since", "a=-1"),
        ("watch", "a", "--since", "b=1"),
        ("watch", "--since", " =1"),
        ("watch", "--state", "x", "--webhook", "http://127.0.0.1:1/"),
        ("watch", "--state", "x", "--webhook-secret-file", "/dev/null"),
        ("watch", "--state", "x", "--webhook", "x", "--webhook-secret-file", "/dev/null"),
        ("watch", "--state", "x", "--webhook", "http://127.0.0.1:1/", "--webhook-secret-file", "/dev/null"),
    ],
    ids=repr,
)
def test_invalid_input_is_refused_before_a_request_is_sent(words: tuple[str | bytes, ...]) -> None:
    done = polity(*words, "--json")
    assert done.returncode == 2, done
    assert answer_of(done)["outcome"] == "error"
    assert done.stderr.startswith("polity: ")
    assert "Traceback" not in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("text", ["rpc_addr = ", "colour = 'red'", "state_dir = 3"])
def test_an_invalid_configuration_file_is_reported_with_its_path(tmp_path: Path, text: str) -> None:
    path = tmp_path / "polity.toml"
    path.write_text(text)
    done = polity("who", "a", "--config", str(path), "--json")
    assert done.returncode == 8
    assert str(path) in answer_of(done)["error"]


def test_names_that_the_locale_cannot_encode_are_escaped() -> None:
    done = polity("who", "a", "--rpc-addr", "127.0.0.1:1", "--namespace", "é", LC_ALL="C", PYTHONUTF8="0")
    assert done.returncode == 2
    assert "Traceback" not in done.stderr


def test_a_bug_is_reported_without_a_traceback_unless_debugging(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        "from polity_cli.core.config import settings\n"
        "def load(**_): raise KeyError('oops')\n"
        "settings.load = load\n"
    )
    place = os.pathsep.join([str(tmp_path), str(ROOT)])
    quiet = polity("who", "a", "--json", PYTHONPATH=place)
    assert quiet.returncode == 1
    assert "internal error" in answer_of(quiet)["error"]
    assert "Traceback" not in quiet.stderr
    assert "POLITY_DEBUG" in quiet.stderr
    loud = polity("who", "a", PYTHONPATH=place, POLITY_DEBUG="1")
    assert loud.returncode == 1
    assert "Traceback" in loud.stderr


def test_a_broken_pipe_inside_a_command_does_not_exit_with_0(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "from polity_cli.core.config import settings\n"
        "def load(**_): raise BrokenPipeError(32, 'Broken pipe')\n"
        "settings.load = load\n"
    )
    done = polity("elect", "a", "--json", PYTHONPATH=os.pathsep.join([str(tmp_path), str(ROOT)]))
    assert done.returncode == 1
    assert "Broken pipe" in answer_of(done)["error"]


@pytest.mark.parametrize(
    "given", [{}, *({"LC_CTYPE": name} for name in ("C.UTF-8", "C", "POSIX", "xx_XX", "")), {"LC_ALL": "C"}]
)
def test_a_child_command_inherits_the_original_locale(tmp_path, given):
    guard = [
        sys.executable,
        "-m",
        "polity_cli",
        "guard",
        "--state",
        str(tmp_path / "state"),
        "--term",
        "1",
        "--",
    ]
    job = ["/bin/sh", "-c", 'printf "%s" "$LC_CTYPE$LC_ALL"']
    env = {"PATH": os.environ["PATH"], **given}
    done = subprocess.run([*guard, *job], env=env, capture_output=True, text=True, check=True)
    assert done.stdout == "".join(given.values())
