"""Handles the command lines that people guess from other tools, or paste from a web page.

Harmless guesses are rewritten. A guess that would change the cluster only gets a pointer, because the command
that it resembles may not do quite what the user expects.
"""

from collections.abc import Sequence

import click

from polity_cli.core.consensus.names import TYPOGRAPHIC_QUOTES, invisible_in
from polity_cli.errors import BadInput
lazy from polity_cli.cli.runs.lock_habits import equivalent_run

_COMMAND_HINTS = {
    ("nodes", "peers"): "`polity voters` lists the voters, and `polity status` shows all nodes",
    ("lock",): "to run a command while holding a lock, use `polity run ROLE -- COMMAND`",
    ("release", "unlock"): "to release a role that this node holds, use `polity resign ROLE`",
    ("move", "switchover"): "to move a role to another node, use `polity transfer ROLE --to NODE`",
    ("start", "vote"): "to make this node a voter, run `polity agent --install --vote`",
    ("bootstrap",): "the first `polity elect ROLE` bootstraps the cluster, as does `polity found`",
}
_DASHES = tuple("\u2010\u2011\u2012\u2013\u2014\u2015\u2212")
_SHARED_FLAGS = ("--json", "--verbose")
_SHARED_OPTIONS = ("--rpc-addr", "--rpc-auth-file", "--state-dir", "--namespace", "--config", "--timeout")


def interpret(ctx: click.Context, args: list[str]) -> list[str]:
    """Return the arguments of `polity` in their regular form. Raises BadInput to point to another command."""
    count = _count_leading_options(args)
    options, words = args[:count], args[count:]
    match words:
        case ["help", *command]:
            command = interpret(ctx, command)
            # Any arguments are dropped: after `--`, the option would not keep the command from running.
            return [*command[: _count_command_words(ctx, command) or 1], "--help"]
        case ["version"]:
            return ["--version"]
        case ["leader", *rest]:
            has_role = _count_leading_options(rest) < len(rest)
            words = ["who" if has_role else "roles", *rest]
        case ["lock", *rest] if line := _run_line(ctx, [*options, *rest]):
            raise BadInput(
                "there is no command 'lock'", hint=f"to run this while holding the lock, use `{line}`"
            )
        case [name, *_]:
            for names, hint in _COMMAND_HINTS.items():
                if name in names:
                    raise BadInput(f"there is no command {name!r}", hint=hint)
    if not options:
        return words
    depth = _count_command_words(ctx, words) or len(words)
    return [*words[:depth], *options, *words[depth:]]


def _run_line(ctx: click.Context, args: list[str]) -> str | None:
    """Translate the arguments of `polity lock`. Both flock and `consul lock` wait by default."""
    assert isinstance(ctx.command, click.Group)
    run = ctx.command.get_command(ctx, "run")
    assert run is not None
    return equivalent_run(run, args, waits=True)


def _count_leading_options(args: list[str]) -> int:
    count = 0
    while count < len(args):
        if args[count] in _SHARED_OPTIONS:
            count += 2
        elif args[count] in _SHARED_FLAGS or args[count].partition("=")[0] in _SHARED_OPTIONS:
            count += 1
        else:
            break
    return count


def _count_command_words(ctx: click.Context, words: list[str]) -> int:
    """Return how many words name the command, such as 2 for `service add nginx`."""
    command: click.Command | None = ctx.command
    for count, word in enumerate(words):
        command = command.get_command(ctx, word) if isinstance(command, click.Group) else None
        if command is None:
            return count
    return len(words)


def typography_hint(args: Sequence[str]) -> str:
    """Return a hint about the first typographic dash or quote or invisible character, or "" for none."""
    for arg in args:
        if arg.startswith(_DASHES):
            return f"{arg} begins with a typographic dash: write --{arg.lstrip(''.join(('-', *_DASHES)))}"
        if invisible := invisible_in(arg):
            return f"an argument has {invisible}, probably pasted from a web page: type it by hand"
        if {arg[:1], arg[-1:]} & {*TYPOGRAPHIC_QUOTES}:  # in the middle of a word, it may be an apostrophe
            return f"{arg} has typographic quotes, which the shell does not recognize: use straight quotes"
    return ""
