"""Rewords errors and hints for programs, which have arguments and blocks instead of options and commands.

Commands and programs share the code that fails, and its texts are written for the commands. Whole commands
for an operator, such as `polity recall ...`, stay as they are. `tests/library/test_words.py` finds any text
that this table lacks.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from inspect import isfunction
from typing import TypeVar

from polity_cli.errors import PolityError

T = TypeVar("T")

# Phrases rather than words, so that the name of a role or a file stays as it is. `…` is any text.
PHRASES = {
    "another `polity run` of ": "another block or run of ",
    "with --wait, this one waits": "with wait=True, this one waits",
    "with --wait, a run waits": "with wait=True, a block waits",
    " by runs on ": " by blocks or runs on ",
    "a command may be running for ": "work may be under way for ",
    "started by a `polity run` that is not": "in a process that is not",
    "if that run was killed": "if that process was killed",
    "the command starts once the earlier one": "the block starts once the earlier work",
    "give either a slot or --max": "give either slot or max",
    "give --grace at least twice --check": "make grace_s at least twice check_s",
    "a role runs one command for each slot: give this job a role of its own, or a later minute and --wait": (
        "a role uses each slot once: give this work a role of its own"
    ),
    " for another command": " for other work",
    "is lost: its command ": "is lost: its work ",
    "is lost: the command for ": "is lost: the work for ",
    "; its command for the slot ": "; its work for the slot ",
    "to run it again, type the line once by hand, with --rerun": "to try again, hold the role without a slot",
    "to run it all the same: `polity run … ...`": "to work all the same, hold the role without a slot",
    "the same command starts if it does not": "the same hold succeeds if it does not",
    "run the same command again": "try again",
    "this command cannot take effect later": "this call cannot take effect later",
    "a later command may still complete it": "a later operation may still complete it",
    "running the same command again settles it": "the same call settles it",
    "run the command as the owner of the folder": "run the program as the owner of the folder",
    "leave out --on": "name no node",
    "another node with --on": "another node",
    "wait longer with --timeout": "give a longer timeout_s",
    "the role anyway with --force": "the role anyway with force=True",
    "--force stops ": "force=True stops ",
    "--force moves ": "force=True moves ",
    "--force pauses ": "force=True pauses ",
    "empty them with --force": "empty them with force=True",
    " is paused, but its command": " is paused, but its work",
    "name another with --state-dir": "name another with state_dir=",
    "name another folder with --state-dir": "name another folder with state_dir=",
    "name another file with --config or POLITY_CONFIG": "name another file with POLITY_CONFIG",
    "name it with --rpc-auth-file": "name it with rpc_auth_file=",
    "set --rpc-addr or SERF_RPC_ADDR": "give rpc_addr= or set SERF_RPC_ADDR",
    "that --namespace (POLITY_NAMESPACE)": "that namespace= (POLITY_NAMESPACE)",
    "give one polity another --namespace": "give one polity another namespace",
    "give a lower --expect and --min-votes": "see `polity found --help`",
    "lower the rule's minimum (--min-votes)": "lower the rule's minimum (`polity voters rule --help`)",
}


def reworded(text: str) -> str:
    for phrase, replacement in PHRASES.items():
        text = re.sub(".*".join(map(re.escape, phrase.split("…"))), replacement, text)
    return text


@contextmanager
def library_words() -> Iterator[None]:
    """Reword the error that leaves this block or function, and the errors that its traceback shows."""
    try:
        yield
    except PolityError as error:
        link: BaseException | None = error
        while isinstance(link, PolityError):
            link.args = (reworded(str(link)),)
            link.hint = reworded(link.hint)
            link = link.__cause__ or link.__context__
        raise


def rewords_errors(cls: type[T]) -> type[T]:
    """Put the constructor and each public method of a class under `library_words`."""
    for name, member in list(vars(cls).items()):
        if isinstance(member, classmethod):
            setattr(cls, name, classmethod(library_words()(member.__func__)))
        elif isfunction(member) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, library_words()(member))
    return cls
