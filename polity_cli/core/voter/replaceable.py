"""Remembers which voters are replaceable, because Serf forgets a dead node's tags.

The file has one node name per line. It is only advisory: a voter that it does not list counts as permanent.
"""

from collections.abc import Collection
from contextlib import suppress

from polity_cli.core.config.paths import file_of
from polity_cli.system import files


class ReplaceableVoters:
    """The replaceable voters that `node` has seen."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._path = file_of(state_dir, namespace, node, "replaceable")

    def read(self) -> set[str]:
        with suppress(OSError), open(self._path, encoding="utf-8", errors="surrogateescape") as file:
            return {line.removesuffix("\n") for line in file}
        return set()

    def write(self, names: Collection[str]) -> None:
        """Replace the stored names. Raises OSError."""
        text = "".join(f"{name}\n" for name in sorted(names))
        files.replace(self._path, text.encode(errors="surrogateescape"), 0o644)
