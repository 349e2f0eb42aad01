"""Extracts the last line of a check's output, which usually explains why it failed."""

KEPT_BYTES = 4096
"""How much of the end of a check's output is searched for its last line."""
PIPE_BYTES = 65_536
_LONGEST_LINE = 300
"""The limit in characters, small enough for the line to be written to a pipe atomically."""


def last_line(output: bytes) -> str:
    lines = output.decode(errors="replace").strip().splitlines() or [""]
    return "".join(c if c.isprintable() else " " for c in lines[-1][:_LONGEST_LINE]).strip()
