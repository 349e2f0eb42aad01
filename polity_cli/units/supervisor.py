"""The process of a tie's own unit: it stands by, runs the unit for a term, and stands by again at once."""

import os
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from polity_cli.client.client import Client
from polity_cli.config.settings import Settings
from polity_cli.errors import BadInput, PolityError, Unfit
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job
from polity_cli.run.lifecycle import Ended, Run, Work
from polity_cli.system import processes, systemd
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.group import PATIENCE_S, Group
from polity_cli.units.term import STOPPED, Term
from polity_cli.units.tie import Tie
from polity_cli.voter.run_locks import showing_command

RUNS = "runs"
"""The first word of the supervisor's status in systemd while its node holds the role."""
STANDS_BY = "standing by"
"""The first words of that status once a quorum has named another holder, or a reason to wait."""
WAS_STOPPED = "was stopped, so this node does not stand by until `systemctl start` or a boot"
"""The last words of that status after a stop of the unit, by a user or by a unit that it requires."""
_LOOK_FOR_START_S = 1.0
"""How soon a node stands by again after `systemctl start`. Each look costs a process."""


class Supervisor(Frontend, Work):
    """Raises BadInput unless systemd has started this process as the supervisor of the job's unit."""

    def __init__(self, job: Job, load_settings: Callable[[], Settings], stop: Stop) -> None:
        super().__init__(stop)
        self._job = job
        self._load_settings = load_settings
        self._group = Group(Tie(job.unit))
        address = os.environ.pop("NOTIFY_SOCKET", "")  # it is not for the checks, nor for `systemctl`
        if not address or os.environ.get("RUNTIME_DIRECTORY") != self._group.tie.runtime_folder:
            raise BadInput("only systemd may start this command", hint="use `polity service add`")
        self._notify = partial(systemd.notify, address)
        self._has_ended = False
        """Whether no process of the unit is left."""

    def serve(self) -> None:
        """Work until the stop is set. Raises PolityError."""
        with closing(Client(self._load_settings())) as client:
            self._end_unit(PATIENCE_S)
            while not self.stop.is_set():
                run = Run(self._job, self, client, self, self._load_settings)
                try:
                    with closing(run):
                        ended = run.execute()
                except PolityError:
                    if self.stop.is_set():
                        return
                    raise
                self._end_unit(0)
                if ended._replace(may_run_on=False) == STOPPED and not self.stop.is_set():
                    self._wait_for_start()

    def run(self, held: HeldRole) -> Ended:
        self._show(f"{RUNS} {self._job.unit} for {held.job.role} (term {held.tenure.term})")
        term = Term(held, self._group, self._notify, self.stop)
        with showing_command(held.lock.name, held.tenure.term):
            ended = term.run()
        self._has_ended = term.has_ended
        self._show(f"has stopped {self._job.unit}")
        return ended

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        (logger.warning if is_urgent else logger.info)("%s%s", text, hint and f"; {hint}")
        self._show(text)

    def _end_unit(self, patience_s: float) -> None:
        """A node must not stand by while it runs the unit: it would give the role back as released."""
        while not self._has_ended and not self.stop.is_set():
            self._has_ended = self._group.end(boottime_s() + patience_s)
            if not self._has_ended:
                left = processes.describe(self._group.survivors()) or "systemd does not report its end"
                self.report(f"cannot end {self._job.unit}: {left}", is_urgent=True)
                patience_s = PATIENCE_S
        if self._has_ended:  # not in the term, where the successor would wait for it
            self._group.reset_failed()

    def _wait_for_start(self) -> None:
        """After `systemctl stop`, the unit stays stopped on this node until it is asked to start."""
        text = f"{self._job.unit} {WAS_STOPPED}"
        self._show(text)
        while not self.stop.is_set():
            with suppress(Unfit):
                if self._group.was_asked_to_start():
                    return
            if not self.stop.wait(_LOOK_FOR_START_S) and text:  # a shutdown needs no such message
                logger.warning("%s", text)
                text = ""

    def _show(self, status: str) -> None:
        """Set the line that `systemctl status` shows."""
        with suppress(OSError):
            self._notify(f"STATUS={' '.join(status.split())}")
