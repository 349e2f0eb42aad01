"""Reports the outcome of each operation to the local agent, for its metrics.

Only an agent that serves HTTP has the socket for these reports. A report is one datagram, which is dropped
unless it can be sent at once, so no operation waits for the metrics or fails because of them.
"""

import socket
from collections.abc import Iterator
from contextlib import suppress
from math import inf

from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.transport.endpoint import socket_address

_MAX_BYTES = 100


def report(path: str, purpose: Purpose, verdict: Verdict, seconds: float) -> None:
    """Send a report to the socket at `path`, if an agent listens there."""
    with (
        suppress(OSError),
        socket_address(path) as address,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender,
    ):
        sender.setblocking(False)
        sender.sendto(f"{purpose.value} {verdict.value} {seconds}".encode(), address)


def reports(receiver: socket.socket) -> Iterator[tuple[Purpose, Verdict, float]]:
    """Yield the reports as they arrive. Skips reports that this version cannot read."""
    while True:
        with suppress(ValueError):
            purpose, verdict, seconds = receiver.recv(_MAX_BYTES).decode().split()
            if 0 <= float(seconds) < inf:
                yield Purpose(purpose), Verdict(verdict), float(seconds)
