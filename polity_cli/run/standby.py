"""How a run waits between two attempts to acquire its role."""

import random
from collections.abc import Callable
from time import sleep

from polity_cli.config.settings import Settings
from polity_cli.errors import LostElection, PolityError, SlotTaken
from polity_cli.run.frontend import Frontend
from polity_cli.run.job import Job
from polity_cli.run.turn import Turn, turn_of
from polity_cli.system.clock import Deadline

_POLL_S = 1.0


class StandBy:
    """Waits between the attempts of one run, unless the user stops the run."""

    def __init__(self, job: Job, load_settings: Callable[[], Settings], frontend: Frontend) -> None:
        self._job = job
        self._load_settings = load_settings
        self._frontend = frontend
        self._turn: Turn | None = None
        self._last_topic: object = None

    def wait(self, why: PolityError, *, may_give_way: bool) -> None:
        """Sleep until the next attempt. `why` is the error of the last attempt.

        Raises SlotTaken if this run `may_give_way` and another run waits for a later time of the cron line.
        """
        is_gone = isinstance(why, LostElection) and why.is_gone
        self.report_once(
            f"standing by for {self._job.role}: {why}", topic=str(why), hint=why.hint if is_gone else ""
        )
        # The random factor keeps runs that were started together from asking together.
        deadline = Deadline(self._job.bounds.check_s * random.uniform(0.5, 1.0))
        while deadline.left_s() and not self._frontend.should_stop():
            if self._job.is_cron_slot and may_give_way:
                self._give_way(why)
            sleep(min(deadline.left_s(), _POLL_S))

    def close(self) -> None:
        """Let another run for the cron line wait on this node."""
        if self._turn is not None:
            self._turn.close()

    def report_once(self, text: str, *, topic: object, hint: str = "") -> None:
        """Report a message, unless the last message had the same topic. A hint makes the message urgent."""
        if topic != self._last_topic:
            self._frontend.report(text, hint=hint, is_urgent=bool(hint))
        self._last_topic = topic

    def _give_way(self, why: PolityError) -> None:
        """Raise SlotTaken if another run waits in place of this run."""
        role, slot = self._job.role, self._job.slot
        try:
            if self._turn is None:
                self._turn = turn_of(self._load_settings(), role, slot)
            other = self._turn.other()
        except OSError:  # for example a full disk: then several runs may wait
            return
        if other == slot:
            raise SlotTaken(f"another `polity run` of {role} waits on this node for {slot} already")
        if other:
            raise SlotTaken(
                f"nothing was started for the slot {slot} of {role}: {why}",
                is_news=True,
                hint=f"a run for {other} waits on this node now",
            )
