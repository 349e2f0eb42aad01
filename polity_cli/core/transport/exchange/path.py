"""Distinguishes a broken network path from a slow peer, using TCP statistics.

The peer's kernel acknowledges packets even when its agent gets no CPU time. Unacknowledged or retransmitted
packets therefore indicate a network fault or a dead machine.
"""

import socket
import struct
from math import inf
from typing import NamedTuple

from polity_cli.system.clock import monotonic

MARGIN_S = 0.1
"""The time that a reply may take beyond the network's round trip.

It allows for a delayed acknowledgement (40 ms), and for a commit on a healthy voter.
"""
_LOSSY_FOR_S = 10.0
"""How long a path stays suspect after packet loss.

Lost replies are visible only to the peer, which retransmits them, so one observed loss makes the following
replies suspect too.
"""
_LONGEST_ROUND_TRIP_S = 0.25
"""A longer measurement has probably included a lost packet."""
_TCP_INFO = struct.Struct("BxB21xI16xI52xI40xII64xI")
_SYN_SENT = 2


class TcpInfo(NamedTuple):
    """Some fields of `struct tcp_info` in <linux/tcp.h>, under their names there."""

    state: int
    retransmits: int
    """How many time-outs in a row the oldest unacknowledged packet has had."""
    unacked: int
    last_data_sent_ms: int
    total_retrans: int
    notsent_bytes: int
    min_rtt_us: int
    dsack_dups: int
    """How many packets the peer has received twice."""

    @property
    def lost(self) -> int:
        """The number of packets that were retransmitted because they were really lost.

        A slow peer's kernel delays its acknowledgement, so TCP probes with a copy of the last packet. The
        peer reports that copy as a duplicate, unless it is still in flight.
        """
        return self.total_retrans - self.dsack_dups - min(1, self.unacked)


def read_tcp_info(sock: socket.socket) -> TcpInfo | None:
    """Return a socket's TCP statistics, or None if it is closed, in a sandbox, or before Linux 4.19."""
    try:
        return TcpInfo(
            *_TCP_INFO.unpack(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))
        )
    except OSError, struct.error:
        return None


class Path:
    """The health of the network path to one peer, based on the latest connection."""

    def __init__(self) -> None:
        self.usual_s = MARGIN_S
        """A generous estimate of the reply time, updated by `fault`."""
        self._socket: socket.socket | None = None
        self._opened_s = 0.0
        self._lost = 0
        self._lossy_until_s = -inf

    def watch(self, sock: socket.socket | None) -> None:
        """Monitor a socket that is about to connect. None stops the monitoring."""
        self._socket = sock
        self._opened_s = monotonic()
        self._lost = 0

    def fault(self) -> str:
        """Return what is wrong with the path, or "". A loss is timed from the first call that sees it."""
        if self._socket is None:
            return ""
        info = read_tcp_info(self._socket)
        if info is None:
            return "the TCP state is unavailable"
        if info.state == _SYN_SENT:
            return "its port does not answer" if monotonic() > self._opened_s + self.usual_s else ""
        self._record(info)
        if monotonic() < self._lossy_until_s:
            return "packets were lost"
        if (info.unacked or info.notsent_bytes) and info.last_data_sent_ms > 1000 * self.usual_s:
            return "packets are not acknowledged"
        return ""

    def _record(self, info: TcpInfo) -> None:
        self.usual_s = MARGIN_S + 2 * min(info.min_rtt_us / 1e6, _LONGEST_ROUND_TRIP_S)
        if info.retransmits or info.lost > self._lost:
            self._lost = max(self._lost, info.lost)
            self._lossy_until_s = monotonic() + _LOSSY_FOR_S
