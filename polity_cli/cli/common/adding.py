"""Provides the options and the output that the `add` and `remove` commands of jobs and services share."""

import os
from collections.abc import Callable, Sequence
from typing import Any

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.options import Location
from polity_cli.core.config.environment import variable
from polity_cli.core.config.paths import expanded
from polity_cli.errors import BadInput
from polity_cli.system.unit_files import FileChanges

_VARIABLES = Location(
    "SERF_RPC_ADDR", "POLITY_RPC_AUTH_FILE", "POLITY_STATE_DIR", "POLITY_NAMESPACE", "POLITY_CONFIG"
)
_PATH_OPTIONS = ("rpc_auth_file", "state_dir", "config")

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show what would change, without changing anything."
)
replace_option = click.option(
    "--replace",
    "replaces",
    is_flag=True,
    help="Confirm that this command is the whole definition, so that the options which it omits are dropped.",
)


def refuse_unless_dry_run(refusal: BadInput | None, warn: Callable[[str], object], *, dry_run: bool) -> None:
    """Raise a refusal that the same command on another node can lift. A dry run only warns of it.

    A playbook makes its dry runs on all nodes before it changes any.
    """
    if refusal is None:
        return
    if not dry_run:
        raise refusal
    warn(f"without --dry-run, this command would be refused: {refusal}; {refusal.hint}")


def describe_differences(heading: str, differences: Sequence[str]) -> list[str]:
    """Return the lines that list how a definition changes, or none if it does not."""
    return [f"{heading} on this node:", *(f"  {line}" for line in differences)] if differences else []


def location_to_store(location: Location) -> dict[str, str]:
    """Return the location options to store in a unit.

    Variables and relative paths are resolved, because the unit inherits neither the environment nor the
    working directory of `add`.
    """
    values = {}
    for name, given, name_of_variable in zip(Location._fields, location, _VARIABLES, strict=True):
        if value := given or variable(os.environ, str(name_of_variable)):
            values[name] = os.path.abspath(expanded(value)) if name in _PATH_OPTIONS else value
    return values


def preview(data: dict[str, Any], changes: FileChanges, then: list[str]) -> Answer:
    """Return the answer of --dry-run: the changes to files, and `then` the other effects."""
    lines = []
    for path, text in changes.written.items():
        if path in changes.private:
            lines.append(f"would write {path}, which other users cannot read")
        else:
            lines += [f"would write {path}:", *(f"  {line}" for line in text.splitlines() if line)]
    lines += [f"would delete {path}" for path in changes.deleted]
    return Answer({"outcome": "dry_run", **data}, "\n".join([*lines, *then]))
