"""Command lines that users are likely to guess, and the commands and pages that hints refer to."""

import ast
import re
import shlex
from pathlib import Path

import click
import pytest

from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.group import cli
from polity_cli.cli.guesses import interpret
from polity_cli.errors import BadInput
from polity_cli.hints import option_or_variable
from polity_cli.system import manual
from polity_cli.system.shell import shell_word
from tests.project.docs import cli_reference
from tests.support.commands import answer_of, polity
from tests.support.imports import PACKAGE


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("help", "--help"),
        ("help service add", "service add --help"),
        ("help run lock -- reboot", "run --help"),
        ("version", "--version"),
        ("leader primary", "who primary"),
        ("leader --json", "roles --json"),
        ("--json service list", "service list --json"),
        ("--json voters", "voters --json"),
        ("--rpc-addr who --json run lock -- help --json", "run --rpc-addr who --json lock -- help --json"),
        ("--timeout=3 elect help", "elect --timeout=3 help"),
    ],
)
def test_a_harmless_guessed_command_works(typed, meant):
    assert interpret(click.Context(cli), typed.split()) == meant.split()


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("nodes", "`polity voters`"),
        ("lock backup", "`polity run ROLE -- COMMAND`"),
        ("release primary", "`polity resign ROLE`"),
        ("move primary web2", "`polity transfer ROLE --to NODE`"),
        ("status a --rpc-addr db1:8373", "`SERF_RPC_ADDR=db1:8373 polity who a`"),
        ("status a;b", "`polity who 'a;b'`"),
        ("elect report -- send -x $a", "`polity run report -- send -x '$a'`"),
    ],
)
def test_an_unsupported_guessed_command_points_to_the_right_one(typed, suggested):
    with pytest.raises(BadInput) as caught:
        cli.main(typed.split(), standalone_mode=False)
    assert suggested in caught.value.hint


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("run db -c 'dump | gzip'", "db -- sh -c 'dump | gzip'"),
        ("run --lease=5 db --wait --command=dump", "db --lease 5 --wait -- sh -c dump"),
        ("run -n db dump -c -n", "db -- dump -c -n"),
        ("run db -n -- dump", "db -- dump"),
        ("run -n -- -db dump", "-- -db dump"),
        ("run -xn -E0 /run/db.lock -c dump", "/run/db.lock --conflict-exit-code 0 -- sh -c dump"),
        ("run -w 10 db dump", "db --wait-for 10 -- dump"),
        ("run -n 3 db dump", "db --max 3 --wait -- dump"),
        ("lock db dump --all", "db --wait -- dump --all"),
        ("lock -n db dump", "db -- dump"),
        ("lock --wait 10 db dump", "db --wait-for 10 -- dump"),
        ("lock --timeout=10 db dump", "db --wait-for 10 -- dump"),
        ("lock -w 0 db dump", "db -- dump"),
        ("lock -n=3 -timeout=1m -child-exit-code db 'a; b'", "db --max 3 --wait-for 1m -- sh -c 'a; b'"),
        ("--namespace b lock 'a && polity x' dump", "'a && polity x' --namespace b --wait -- dump"),
    ],
)
def test_the_habits_of_other_lock_tools_are_answered_with_a_valid_command(typed, suggested):
    with pytest.raises(BadInput) as caught:
        cli.main(shlex.split(typed), standalone_mode=False)
    assert f"`polity run {suggested}`" in caught.value.hint
    cli.get_command(None, "run").make_context("run", shlex.split(suggested))


@pytest.mark.parametrize("typed", ["run -s db dump", "run -n --wiat db dump", "run db -c", "run -n"])
def test_no_command_is_suggested_if_none_does_the_same(typed):
    with pytest.raises(click.NoSuchOption):
        cli.main(typed.split(), standalone_mode=False)


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("run db --wait -- 'dump | gzip'", "run db --wait -- sh -c 'dump | gzip'"),
        ("run db 'dump -v' all", "run db -- sh -c 'dump -v all'"),
        ("guard --state db --term 1 -- 'dump all'", "guard --state db --term 1 -- sh -c 'dump all'"),
    ],
)
@pytest.mark.slow
def test_a_quoted_command_is_answered_with_one_that_uses_a_shell(typed, suggested, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    done = polity(*shlex.split(typed))
    assert done.returncode == 127
    assert f"`polity {suggested}`" in done.stderr


@pytest.mark.parametrize(
    "role", ["a && polity x", "it's && serf x", "a `polity x` b", "a`polity x", "`", "a\\"]
)
def test_a_hint_never_alters_a_role_name(role):
    def hint(prefix):
        word = shell_word(role)
        return f"{role} isn't free: run `{prefix}polity pause {word} && {prefix}polity recall {word}`"

    with cli.get_command(None, "who").make_context("who", [role, "--namespace", "b"]):
        assert with_same_location(hint("")) == hint("POLITY_NAMESPACE=b ")


def test_json_before_the_command_reaches_the_command():
    answer = answer_of(polity("--json", "elect", "--", "-role"))
    assert (answer["command"], answer["exit_code"]) == ("elect", 7)


def test_a_hint_offers_an_option_only_if_the_command_has_it():
    hint = "first " + option_or_variable("set", "rpc_addr") + ", then retry"
    for name, expected in (("status", "set --rpc-addr or SERF_RPC_ADDR"), ("upgrade", "set SERF_RPC_ADDR")):
        with cli.get_command(None, name).make_context(name, []):
            assert with_same_location(hint) == f"first {expected}, then retry"


def source_texts():
    """Yield each string of the source other than a docstring, with `…` for what is filled in."""
    for path in PACKAGE.rglob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text())))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.JoinedStr):
                yield "".join(part.value if isinstance(part, ast.Constant) else "…" for part in node.values)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                yield node.value


@pytest.mark.slow
def test_messages_mention_only_options_and_pages_that_exist():
    options = {
        words: {"--help", *(name for param in command.params for name in param.opts + param.secondary_opts)}
        for words, command in cli_reference.commands()
    }
    wrong = []
    checked = 0
    for text in source_texts():
        for line in re.findall(r"(?:`|&& )(polity [a-z][^`&|]*)", text):
            if command := max((words for words in options if line.startswith(words)), key=len, default=""):
                named = set(re.findall(r" (--[a-z-]+)", line.partition(" -- ")[0]))
                checked += len(named)
                wrong += [(line, option) for option in named - options[command]]
        if re.fullmatch(r"[\w/-]+\.md", text):
            assert Path(manual.manual_page(text.removeprefix("docs/"))).is_file()
        elif re.search(r"\w\.md\b", text):
            wrong.append((text, "use manual_page"))
    assert checked > 30
    assert wrong == []


def test_the_manual_is_found_below_the_prefix_of_the_installation(tmp_path, monkeypatch):
    monkeypatch.setattr(manual, "_PACKAGE", str(tmp_path / "lib/python3.15/site-packages/polity_cli"))
    assert manual.manual_page("guides/jobs.md") == "docs/guides/jobs.md in polity's source"
    page = tmp_path / "share/polity/docs/guides/jobs.md"
    page.parent.mkdir(parents=True)
    page.touch()
    assert manual.manual_page("guides/jobs.md") == str(page)
