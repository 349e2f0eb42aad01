"""Writes to stderr never wait for its reader."""

from __future__ import annotations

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
