"""Parses the [roles.NAME] tables, which restrict the nodes that take a role, or enable its failover."""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.core.config.duration import duration_setting
from polity_cli.core.config.file import setting_error
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadConfiguration, BadInput

DEFAULT_DELAY_S = 60.0
"""The default `takeover_delay`. It is longer than a restart of Serf."""
MAX_PRIORITY = 100

_COMMAND = "a command, either a list of arguments or a string for /bin/sh"
# For each key: what its value must be, and an example.
_KEYS = {
    "candidate": ("true or false", "candidate = true"),
    "recall": ("true or false", "recall = true"),
    "priority": (f"a whole number from 0 to {MAX_PRIORITY}", "priority = 1"),
    "only_if": (_COMMAND, 'only_if = ["/usr/local/bin/is-fit", "--now"]'),
}
_DURATIONS = {"takeover_delay": 0, "only_if_timeout": 1e-3}
"""The minimum of each duration, in seconds."""
_RESTRICTIONS = {"only_if", "only_if_timeout", "priority"}
"""The keys that also apply to locks, jobs and services, whose roles an idle agent must never take."""


class FailoverPolicy(NamedTuple):
    """The settings in one [roles.ROLE] table. All fields but the first are keys of that table."""

    role: str
    candidate: bool = True
    recall: bool = True
    takeover_delay: float = DEFAULT_DELAY_S
    priority: int = 0
    only_if: tuple[str, ...] = ()
    only_if_timeout: float = 5.0

    @property
    def summary(self) -> str:
        """What the table makes this node do, as a sentence for the user."""
        table = f"[roles.{self.role}]"
        if self.candidate:
            return f"{table} makes the agent request the role"
        if self.recall:
            return f"{table} makes the agent recall the role from a holder that is gone, but not request it"
        return f"{table} only restricts your own commands: the agent does not request the role"


def is_candidate_table(table: Mapping[str, object]) -> bool:
    """Return whether a [roles.NAME] table makes the agent request the role."""
    return bool(table.get("candidate", table.keys() - _RESTRICTIONS))


def failover_policies(tables: dict[str, object], path: str) -> tuple[FailoverPolicy, ...]:
    """Return the policy of each table, in the order of the file at `path`. Raises BadConfiguration."""
    policies = tuple(_parse_policy(role, table, path) for role, table in tables.items())
    for role, count in Counter(policy.role for policy in policies).items():
        if count > 1:
            raise BadConfiguration(
                f"in {path}, there are two [roles.{role}] tables",
                hint="their names look alike but use different Unicode forms: remove one table",
            )
    return policies


def _parse_policy(role: str, table: object, path: str) -> FailoverPolicy:
    name = f"roles.{role}"
    try:
        check_role(role)
    except BadInput as error:
        raise setting_error(path, name, f"[{name}] is invalid: {error}", error.hint) from None
    if not isinstance(table, dict):
        line = "[roles.NAME], with the role's name," if role in (*_KEYS, *_DURATIONS) else f"[{name}]"
        raise setting_error(path, name, f"{name} must be a table", f"write {line} on a line of its own")
    values = dict(table)
    for key, value in table.items():
        setting = f"{name}.{key}"
        if key not in (*_KEYS, *_DURATIONS):
            hint = f"known settings in [roles.NAME]: {', '.join((*_KEYS, *_DURATIONS))}"
            if isinstance(value, dict):
                hint = f'write [roles."{role}.{key}"] if that is the name of the role'
            raise setting_error(path, setting, f"there is an unknown setting {setting!r}", hint)
        if key in _DURATIONS:
            values[key] = duration_setting(path, setting, value, _DURATIONS[key])
        elif not _is_valid(key, value):
            expected, example = _KEYS[key]
            raise setting_error(
                path, setting, f"{setting} must be {expected}, not {value!r}", f"write {example}"
            )
    if "only_if" in values:
        command = values["only_if"]
        values["only_if"] = ("/bin/sh", "-c", command) if isinstance(command, str) else tuple(command)
    values["candidate"] = is_candidate_table(table)
    # A node that is not a candidate recalls a role only if its table says so.
    values.setdefault("recall", values["candidate"])
    return FailoverPolicy(composed(role))._replace(**values)


def _is_valid(key: str, value: object) -> bool:
    match key:
        case "candidate" | "recall":
            return isinstance(value, bool)
        case "priority":
            return type(value) is int and 0 <= value <= MAX_PRIORITY
        case _:
            args = value if isinstance(value, list) else [value]
            if not args or not all(isinstance(arg, str) and "\0" not in arg for arg in args):
                return False
            return bool(value.strip() if isinstance(value, str) else args[0])
