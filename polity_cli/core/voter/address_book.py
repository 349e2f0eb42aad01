"""Stores each voter's last known gossip address, which Serf would forget (see `membership/rejoin.py`).

Each line contains an address, a space and a node name. The format is not JSON, because importing that module
would slow down every hook. The file is only advisory: a missing file counts as empty, and a damaged line is
just an address that does not respond.
"""

from collections.abc import Mapping
from contextlib import suppress

from polity_cli.core.config.paths import file_of
from polity_cli.system import files


class AddressBook:
    """The address book of `node`. Only the process that has locked `lock_path` may write it."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._path = file_of(state_dir, namespace, node, "addresses")
        self.lock_path = file_of(state_dir, namespace, node, "rejoining")

    def read(self) -> dict[str, str]:
        """Return HOST:PORT by node name."""
        with suppress(OSError), open(self._path, encoding="utf-8", errors="surrogateescape") as file:
            lines = (line.removesuffix("\n").partition(" ") for line in file)
            return {name: address for address, _, name in lines if name}
        return {}

    def write(self, addresses: Mapping[str, str]) -> None:
        """Replace the stored addresses. Raises OSError."""
        text = "".join(f"{address} {name}\n" for name, address in sorted(addresses.items()))
        files.replace(self._path, text.encode(errors="surrogateescape"), 0o644)
