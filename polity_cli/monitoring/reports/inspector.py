"""Runs the disk and configuration checks for the node's status report, in a thread that is allowed to hang.

Only an actual write proves that a voter can write. The inspector writes only when someone requests a fresh
report or a vote has failed, so reports cause no writes in a healthy cluster that nobody monitors.
"""

import os
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from pathlib import Path

from polity_cli.core.client.connect import OwnLedger, check_reload
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.questions import decode, encode
from polity_cli.core.voter.ledger import BUSY_TIMEOUT_S, ledger_path
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import LedgerError, PolityError
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.run.halts import local_halts
from polity_cli.roles.run.run_locks import suspended_roles
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.system import files
from polity_cli.system.stop import Stop

_POLL_S = 10.0
"""How soon a standby with a full disk becomes ineligible if nobody requests a report.

Polling the free space writes nothing.
"""
_SERF_LIMIT_S = 0.5
"""The timeout for calls to Serf.

This limit is short, so that a wrong Serf address is not mistaken for a hung disk.
"""
_FULL_BYTES = 64 << 10
"""A disk with less free space counts as full, because a vote needs several pages and a run needs a file.

A test write is not enough, because it may still fit into the ledger's write-ahead log.
"""


class Inspector:
    """Checks the node's disk and configuration, and saves the persistent part of its report.

    `load_settings` reads the configuration as a new run would. `added` returns the jobs that were set up with
    `polity job add`. `needs_token` and `guarded_units` return the report's fields of those names.
    """

    def __init__(
        self,
        report_store: ReportStore,
        settings: Settings,
        node: str,
        load_settings: Callable[[], Settings],
        added: Callable[[], Iterable[WorkReport]] = tuple,
        needs_token: Callable[[], bool] = bool,
        guarded_units: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._report_store = report_store
        self._settings = settings
        self._node = node
        self._folder = settings.state_dir
        self._path = file_of(self._folder, settings.namespace, node, "report")
        self._ledger = OwnLedger(ledger_path(self._folder, settings.namespace, node), node, BUSY_TIMEOUT_S)
        self._replaceable = ReplaceableVoters(self._folder, settings.namespace, node)
        self._load_settings = load_settings
        self._list_timer_jobs = added
        self._needs_token = needs_token
        self._list_guarded_units = guarded_units
        with suppress(OSError):
            report_store.restore(NodeReport.of(decode(Path(self._path).read_bytes()) or {}).work)
        self._saved = report_store.remembered()

    def run(self, stop: Stop) -> None:
        with closing(self._ledger):
            while not stop.is_set():
                woken = Stop(stop)
                self._report_store.wake = woken.set
                if self._report_store.is_inspection_due or report_on_space(self._folder).write_error:
                    self._report_store.inspect(self._run_checks)
                self._save()
                woken.wait(_POLL_S)
            self._save()

    def _run_checks(self) -> NodeReport:
        space = report_on_space(self._folder)
        return space._replace(
            zone=zone_name(),
            write_error=space.write_error or self._check_ledger(),
            config_error=self._config_error(),
            needs_token=self._needs_token(),
            work=tuple(self._list_timer_jobs()),
            guarded_units=tuple(self._list_guarded_units()),
            replaceable_voters=tuple(sorted(self._replaceable.read())),
            suspended=tuple(suspended_roles(self._folder, self._settings.namespace, self._node)),
            halts=local_halts(self._folder, self._settings.namespace, self._node),
        )

    def _check_ledger(self) -> str:
        """Write to the ledger as a vote would. Return the error message, or "" on success.

        That write touches only one page, so after a failed vote all the others are read too.
        """
        is_suspect = self._report_store.is_ledger_suspect
        if is_suspect:
            self._ledger.close()  # cached pages would hide the damage
        try:
            if (ledger := self._ledger.current()) is None:
                return f"its ledger in {self._folder} is missing or read-only"
            if is_suspect:
                if ledger.check():
                    return f"the ledger {ledger.path} is damaged"
                self._report_store.is_ledger_suspect = False
            ledger.write_probe()
        except LedgerError as error:
            return str(error)
        return ""

    def _config_error(self) -> str:
        """Return a generic message if the configuration is invalid, or "".

        The actual error is withheld, because it may quote a secret from the file.
        """
        try:
            check_reload(self._settings, self._load_settings(), "the agent", _SERF_LIMIT_S)
        except PolityError:
            return "polity cannot use its configuration file"
        return ""

    def _save(self) -> None:
        if (remembered := self._report_store.remembered()) != self._saved:
            with suppress(OSError):  # the next poll tries again
                files.replace(self._path, encode(NodeReport(work=tuple(remembered.values())).data()), 0o600)
                self._saved = remembered


def report_on_space(folder: str) -> NodeReport:
    """Return a report with the free space on the directory's disk. This needs no agent and no write."""
    free, size = space_of(folder)
    error = f"the disk of {folder} is full" if free < _FULL_BYTES else ""
    return NodeReport(write_error=error, free_bytes=free, size_bytes=size)


def space_of(folder: str) -> tuple[int, int]:
    """Return the bytes available to this user, and the size of the disk, which is 0 if unknown."""
    with suppress(OSError):
        if (disk := os.statvfs(folder)).f_blocks:
            blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
            has_inodes = disk.f_favail or not disk.f_files
            return blocks * disk.f_frsize if has_inodes else 0, disk.f_blocks * disk.f_frsize
    return _FULL_BYTES, 0
