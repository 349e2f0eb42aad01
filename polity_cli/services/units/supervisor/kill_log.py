"""Remembers when a service was killed on this node, for `polity log`.

A service is usually killed for lack of a quorum, so the voters cannot record it. The agent may be gone too,
and the machine may be about to power off. The supervisor therefore keeps the times in a file of its own:
`service@ROLE.kills` in the state directory, with one Unix time per line.
"""

from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path

from polity_cli.core.wire.report import latest_kills
from polity_cli.roles.run.reporter import Reporter
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.system import files
from polity_cli.system.clock import monotonic, time
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_FLUSH_S = 5.0
"""How long to wait for the last save. A disk that hangs must not hang the shutdown."""


class KillLog:
    """The latest kills of one service. Disk access runs in the background, so it delays no deadline."""

    def __init__(self, node: NodeParts, reporter: Reporter) -> None:
        self._node = node
        self._reporter = reporter
        self._kills: set[str] = set()
        self._latest_s = 0.0
        self._saving: Future[None] | None = None

    def load(self) -> None:
        """Report the kills that earlier supervisors have recorded."""
        self._node.in_background("kill log", self._read)

    def record(self, killed_s: float) -> None:
        """Report and save a kill, if it is newer than the last one. `killed_s` uses `time.monotonic`."""
        if killed_s <= self._latest_s:
            return
        self._latest_s = killed_s
        killed_at = int(time() - (monotonic() - killed_s))
        self._kills.add(str(killed_at))
        self._reporter.describe(killed_at=killed_at)
        self._saving = self._node.in_background("kill log", self._save)

    def flush(self) -> None:
        if self._saving is not None:
            Stop().wait(_FLUSH_S, until=self._saving)

    def _read(self) -> None:
        with suppress(OSError):
            self._kills.update(Path(self._node.kill_log_file).read_text(errors="replace").split())
        self._reporter.describe(kills=latest_kills(self._kills))

    def _save(self) -> None:
        self._read()
        try:
            files.replace(self._node.kill_log_file, "\n".join(latest_kills(self._kills)).encode(), 0o644)
        except OSError as error:
            logger.warning("cannot save the time of the kill for `polity log`: %s", error)
