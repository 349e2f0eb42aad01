"""Writes to stderr never wait for its reader."""

from __future__ import annotations

import subprocess
import sys
from types import SimpleNamespace

from polity_cli.cli.stderr import StderrWriter


def test_a_signal_handler_may_write_the_text_that_another_call_is_about_to_write() -> None:
    writer = StderrWriter()

    def interrupted(_: float) -> bool:
        writer._texts.clear()
        return True

    writer._poll = SimpleNamespace(poll=interrupted)  # type: ignore[assignment]
    writer.put(b"a line")
    assert writer._texts == []


def test_texts_wait_in_order_while_the_pipe_is_full_and_too_many_are_dropped() -> None:
    program = """
import os
from polity_cli.cli import stderr
reader, full = os.pipe()
os.set_blocking(full, False)
filled = os.write(full, bytes(1 << 20))
os.set_blocking(full, True)
os.dup2(full, 2)
stderr._MAX_WAITING = 3
writer = stderr.StderrWriter()
for text in (b"a", b"b", b"c", b"dropped"):
    writer.put(text)
writer.end(0.01)
os.read(reader, filled)
writer.end(1)
os.write(1, os.read(reader, 100))
"""
    assert subprocess.check_output([sys.executable, "-c", program], timeout=30) == b"abc"
