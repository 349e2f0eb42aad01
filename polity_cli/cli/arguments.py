"""The options that many commands have, as values. click parses them; `plain.py` does without it."""

from typing import NamedTuple

from polity_cli.config.settings import Settings, load

DEFAULT_TIMEOUT_S = 15.0


class Location(NamedTuple):
    """The options that select the agent, the ledger and the namespace; None if not given."""

    rpc_addr: str | None = None
    rpc_auth_file: str | None = None
    state_dir: str | None = None
    namespace: str | None = None
    config: str | None = None

    def words(self) -> tuple[str, ...]:
        """The options as they were given, for another `polity` process."""
        given = [(f"--{name.replace('_', '-')}", value) for name, value in self._asdict().items()]
        return tuple(word for name, value in given if value is not None for word in (name, value))

    def settings(self) -> Settings:
        """The settings from these options, the environment and the configuration file."""
        return load(**self._asdict())


class Options(NamedTuple):
    """The options of every command that runs operations on the cluster."""

    timeout: float = DEFAULT_TIMEOUT_S
    wait: bool = False
    as_json: bool = False
    verbose: bool = False
    location: Location = Location()
