"""Sets the tags of a node within Serf's size limit.

Serf writes its `tags_file` before it checks the limit, and does not start again with a file that exceeds the
limit. So a client must check the size first.
"""

import re
from collections.abc import Mapping

import msgpack

from polity_cli.errors import SerfRequestError
from polity_cli.serf.client import SerfClient

MAX_TAG_BYTES = 512
_BROADCAST_TIMEOUT = "timeout waiting for update broadcast"
"""Despite this error, Serf has set the tag and keeps broadcasting it (see memberlist's `UpdateNode`)."""


def excess_bytes(tags: Mapping[str, str]) -> int:
    """Return by how many bytes these tags exceed the limit; 0 if they fit."""
    # Serf writes one magic byte, and then msgpack in its old format, which has no str8.
    encoded = msgpack.packb(dict(tags), use_bin_type=False, unicode_errors="surrogateescape")
    return max(0, 1 + len(encoded) - MAX_TAG_BYTES)


def tags_of(serf: SerfClient, node: str) -> Mapping[str, str]:
    """Return the tags of a node, which are empty if Serf does not know it. Raises SerfError."""
    return next((member.tags for member in serf.members_filtered(name=re.escape(node))), {})


def change_tags(serf: SerfClient, changes: Mapping[str, str]) -> None:
    """Change tags in one update, after a check with `excess_bytes`. An empty value deletes the tag."""
    values = {name: value for name, value in changes.items() if value}
    try:
        serf.tags(values, delete=[name for name in changes if name not in values])
    except SerfRequestError as error:
        if _BROADCAST_TIMEOUT not in str(error):
            raise
