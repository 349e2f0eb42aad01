"""Ledgers in SQLite files, as nodes have them, for random schedules."""

import sqlite3
from pathlib import Path

from polity_cli.core.voter.ledger import Ledger


class SqliteLedgers:
    """One file per voter, in a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._open: list[Ledger] = []

    def new(self, voter: bytes) -> Ledger:
        path = self._folder / f"{voter.decode()}.db"
        self._ledger(path).close()
        # A new ledger draws a random id, but the schedule needs the id that it knows.
        with sqlite3.connect(path) as db:
            db.execute("UPDATE self SET voter = ?", (voter,))
        db.close()
        return self._ledger(path)

    def reopened(self, ledger: Ledger) -> Ledger:
        assert isinstance(ledger, Ledger)
        ledger.close()
        return self._ledger(Path(ledger.path))

    def close(self) -> None:
        for ledger in self._open:
            ledger.close()

    def _ledger(self, path: Path) -> Ledger:
        ledger = Ledger.open(str(path), path.stem)
        self._open.append(ledger)
        return ledger
