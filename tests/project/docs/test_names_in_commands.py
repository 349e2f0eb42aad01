"""No sample, page, help text or hint lets the name of a role or a node become options or code."""

import ast
import re
import subprocess

import pytest

from polity_cli.system.shell import shell_line, shell_option, shell_word
from tests.project.docs.command_lines import ROOT

SOURCES = sorted((ROOT / "polity_cli").rglob("*.py"))
TEXTS = [
    ROOT / "README.md",
    *(path for path in (ROOT / "docs").rglob("*") if path.is_file() and path.suffix not in (".pyc", ".png")),
]
NAME = re.compile(r"\$\{?POLITY_(ROLE|HOLDER|NODE)|(?!(?<==)\$\(polity who --json )\$\(polity who")
"""A variable that receives JSON gets no bare name."""
QUOTED_OPERAND = re.compile(r"""( -- |printf "[^"$]*" )("[^"]*" )*"[^"]*$""")
COMMAND = re.compile(
    r"(?:`|^|[:;] )(polity (?:agent|clear|drain|elect|forget|guard|job|join|log|pause|pin|recall|resign"
    r"|resume|run|service|slots|transfer|undrain|unpin|voters|who)\b[^`]*|(?:ls|mkdir|sed|fuser) [^`.]*)"
)
NOT_A_NAME = re.compile(
    r"namespace_option\(.*|(shell_option|shell_line|shlex\.quote)\(.*"
    r"|option|subcommand|seats|tenure\.term|voter_set\.n .*"
)


def unsafe_uses(text):
    """The lines that use a name outside of double quotes, or where an option may stand."""
    lines = text.replace('\\"', '"').splitlines()
    return [
        line
        for line in lines
        for use in NAME.finditer(line)
        if not QUOTED_OPERAND.search(line[: use.start()])
    ]


def unsafe_hints(source):
    """The commands in f-strings that have a raw value, or options after a name, which may bring a `--`."""
    if re.search(r"\bquoted = .*shell_word\(", source):  # quoted at its assignment
        source = source.replace("{quoted}", "{shell_word(quoted)}")
    strings = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.JoinedStr)]
    commands = COMMAND.findall("`".join("`" + "".join(map(_shape, node.values)) + "`" for node in strings))
    return [command for command in commands if re.search(r"<raw>|<name> (<name>|--\w)", command)]


def _shape(part):
    if isinstance(part, ast.Constant):
        return part.value
    code = ast.unparse(part.value)
    return "<name>" if "shell_word(" in code else "" if NOT_A_NAME.fullmatch(code) else "<raw>"


def test_the_checks_detect_unsafe_commands():
    for line in (
        "logger $POLITY_ROLE",
        'logger "$POLITY_ROLE"',
        "logger -- $POLITY_ROLE",
        'ssh "$(polity who -q a)"',
    ):
        assert unsafe_uses(line)
    assert unsafe_hints('quoted = shell_word(role)\nf"use `polity log {role}`"')
    assert not unsafe_hints('quoted = shell_word(role)\nf"use `polity log {quoted}`"')
    assert unsafe_hints('f"use `polity voters add {node}`"')
    assert unsafe_hints('f"use `polity run {shell_word(role)} --wait`"')


def test_samples_pages_and_help_texts_quote_names():
    assert [line for path in (*TEXTS, *SOURCES) for line in unsafe_uses(path.read_text())] == []


@pytest.mark.slow
def test_hints_quote_names():
    assert [(path.name, hint) for path in SOURCES for hint in unsafe_hints(path.read_text())] == []


@pytest.mark.parametrize("name", ["-n a", "a; echo b", "$(echo b)", "it's", "*", "a\u200bb"])
def test_a_shell_passes_a_name_on_as_it_is(name):
    line = f"printf '%s\\n' {shell_option('--to', name)} {shell_word('n1', name)}"
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, env={"LC_ALL": "C.UTF-8"})
    words = [f"--to={name}", "--", "n1", name] if name.startswith("-") else ["--to", name, "n1", name]
    assert done.stdout.splitlines() == words


def test_a_shell_splits_a_printed_command_into_its_words():
    words = [
        "-s",
        "",
        "--",
        "a b",
        "~",
        "a=b",
        "{a,b}",
        "#",
        "it's",
        "$x\\",
        "a\nb",
        "é\t'",
        "\udcff",
        "[::1]",
    ]
    line = shell_line(["printf", "%s\\0", *words])
    done = subprocess.run(["bash", "-c", line], capture_output=True, env={"LC_ALL": "C.UTF-8"})
    assert line.isprintable()
    assert done.stdout.decode(errors="surrogateescape").split("\0") == [*words, ""]
