"""A job as it was added. Its one record is the command line in its unit, which outlives upgrades."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from polity_cli.jobs.schedule import Schedule

LOCATION = "rpc_addr", "rpc_auth_file", "state_dir", "namespace", "config"


class Definition(NamedTuple):
    """`options` are those that `polity run` has too, by names such as retry_delay."""

    role: str
    argv: tuple[str, ...]
    schedule: Schedule
    options: Mapping[str, str] = {}
    user: str = "root"
    is_private: bool = False
    """Whether the output stays on its node."""
    since: int = 0
    """The Unix time at which this node got the schedule."""

    @property
    def location(self) -> dict[str, str]:
        return {name: value for name, value in self.options.items() if name in LOCATION}

    def words(self) -> list[str]:
        """The arguments of `polity job supervise`."""
        own = {"at": self.schedule.line, "time_zone": self.schedule.zone, "user": self.user}
        options = option_words({**own, **self.options, "since": str(self.since)})
        return [*options, *(["--private-output"] if self.is_private else []), "--", self.role, *self.argv]

    @staticmethod
    def of(words: Sequence[str]) -> "Definition | None":
        """The job in a command line that ends with its `words`, or None."""
        try:
            dashes = words.index("--")
            role, program, *arguments = words[dashes + 1 :]
            given = options_in(words[:dashes])
            schedule = Schedule(given.pop("at"), given.pop("time_zone"))
            user, since = given.pop("user"), int(given.pop("since"))
        except (KeyError, ValueError):
            return None
        is_private = given.pop("private_output", None) is not None
        return Definition(role, (program, *arguments), schedule, given, user, is_private, since)


def option_words(options: Mapping[str, str]) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


def options_in(words: Sequence[str]) -> dict[str, str]:
    """The reverse of `option_words`."""
    parts = (word.removeprefix("--").partition("=") for word in words if word.startswith("--"))
    return {name.replace("-", "_"): value for name, _, value in parts}
