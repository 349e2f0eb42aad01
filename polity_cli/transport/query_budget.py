"""Limits the Serf queries with which the processes of a node replace direct messages.

Serf queues what its gossip cannot carry. Without a limit, one busy node whose links fail would make every
node without an agent wait for seconds.
"""

import os
import struct
from contextlib import suppress
from time import monotonic

_INTERVAL_S = 0.1
_BURST_S = 3.0
"""After a quiet time, the queries of this many seconds may be sent at once."""
_TIME = struct.Struct("d")


def take_query(path: str) -> bool:
    """Return whether a query may be sent now, and count it if so.

    The file at `path` holds the time until which the budget is spent. It has no lock, because a race only
    lets one more query pass. If the file cannot be used, there is no limit.
    """
    with (
        suppress(OSError),
        open(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b", 0) as file,
    ):
        (spent_until_s,) = _TIME.unpack(file.read(_TIME.size).ljust(_TIME.size, b"\0"))
        now_s = monotonic()
        if not now_s < spent_until_s < now_s + 2 * _BURST_S:  # a later time is from before a reboot
            spent_until_s = now_s
        if spent_until_s + _INTERVAL_S > now_s + _BURST_S:
            return False
        file.seek(0)
        file.write(_TIME.pack(spent_until_s + _INTERVAL_S))
    return True
