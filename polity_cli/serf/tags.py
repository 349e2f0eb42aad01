"""Serf's limit on the tags of a node.

Serf writes its `tags_file` before it checks the limit, and does not start again with a file that exceeds the
limit. So a client must check the size first.
"""

from collections.abc import Mapping

import msgpack

MAX_TAG_BYTES = 512


def excess_bytes(tags: Mapping[str, str]) -> int:
    """Return by how many bytes these tags exceed the limit; 0 if they fit."""
    # Serf writes one magic byte, and then msgpack in its old format, which has no str8.
    encoded = msgpack.packb(dict(tags), use_bin_type=False, unicode_errors="surrogateescape")
    return max(0, 1 + len(encoded) - MAX_TAG_BYTES)
