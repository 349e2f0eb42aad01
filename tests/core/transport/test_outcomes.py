"""Reports of operations reach the agent, and never hinder the process that sends them."""

import os
import socket

from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.transport.endpoint import socket_address
from polity_cli.core.transport.exchange.listener import listen_locally
from polity_cli.core.transport.outcomes import report, reports

WON = Purpose.ELECT, Verdict.WON, 0.25


def test_unreadable_reports_are_skipped(tmp_path):
    path = str(tmp_path / "counts")
    with listen_locally(path, socket.SOCK_DGRAM) as receiver, socket_address(path) as address:
        assert os.stat(path).st_mode & 0o777 == 0o600
        for data in (b"", b"\xff", b"elect newer 1", b"elect won nan", b"elect won -1"):
            receiver.sendto(data, address)
        report(path, *WON)
        assert next(reports(receiver)) == WON


def test_a_process_goes_on_if_its_agent_is_missing_or_hangs(tmp_path):
    path = str(tmp_path / "counts")
    report(path, *WON)
    with listen_locally(path, socket.SOCK_DGRAM) as receiver:
        for _ in range(2000):
            report(path, *WON)
        assert next(reports(receiver)) == WON
    report(path, *WON)
