"""Hashes the values of a job's --env variables, so that nodes can compare them without seeing them."""

from collections.abc import Sequence

from polity_cli.core.wire.report import described
from polity_cli.jobs.definitions.definition import variables_in

_MAX_VARIABLES = 32
"""How many --env variables fit in a report separately. More than that are compared as one value."""


def hashes_of(assignments: Sequence[str]) -> tuple[str, ...]:
    """Return the variables' hashes, which a report shortens. All versions must compute the same ones."""
    by_name = {name: f"{name}={value}" for name, value in sorted(variables_in(assignments).items())}
    if len(by_name) > _MAX_VARIABLES:
        return described({"--env": list(by_name.values())})
    return described({f"--env {name}": [assignment] for name, assignment in by_name.items()})
