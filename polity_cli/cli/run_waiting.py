"""How `polity run` waits for its role, and what it says meanwhile."""

import os
from time import monotonic, sleep

from polity_cli.cli.arguments import Options
from polity_cli.cli.interruption import Interruption
from polity_cli.cli.progress import Progress
from polity_cli.cli.terminal import say
from polity_cli.errors import LostElection, PolityError, SlotTaken
from polity_cli.run.job import Job
from polity_cli.run.turn import Turn, turn_of

_LOOK_S = 1.0


class StandBy:
    """Waits between the attempts of one run, and ends a wait when `interruption` has a signal."""

    def __init__(self, job: Job, options: Options, interruption: Interruption, progress: Progress) -> None:
        self._job = job
        self._options = options
        # cron mails every line of output, so a run for a slot prints nothing unless stderr is a terminal.
        self._is_silent = bool(job.slot) and not options.verbose and not os.isatty(2)
        self._interruption = interruption
        self._progress = progress
        self._turn: Turn | None = None
        self._last_message: object = None

    def wait(self, why: PolityError, *, may_give_way: bool) -> None:
        """Wait for a while before the next attempt; `why` is the error of the last one.

        Raises SlotTaken if this run `may_give_way` and another one waits for a later time of the cron line.
        """
        is_gone = isinstance(why, LostElection) and why.is_gone
        self.say_once(f"standing by for {self._job.role}: {why}", str(why), hint=why.hint if is_gone else "")
        until_s = monotonic() + self._job.bounds.check_s * _jitter()
        while (left_s := until_s - monotonic()) > 0 and not self._interruption.signal:
            if self._job.is_cron_slot and may_give_way:
                self._give_way(why)
            sleep(min(left_s, _LOOK_S))

    def close(self) -> None:
        """Let another run for the cron line wait on this node."""
        if self._turn is not None:
            self._turn.close()

    def say_once(self, text: str, topic: object, *, hint: str = "") -> None:
        """Print a message, unless the last one had the same topic. One with a hint is never silenced."""
        self._progress.clear()
        if topic != self._last_message and (hint or not self._is_silent):
            say(f"polity: {text}")
            if hint:
                say(f"  {hint}")
        self._last_message = topic

    def _give_way(self, why: PolityError) -> None:
        """Raise SlotTaken if another run waits in place of this one."""
        role, slot = self._job.role, self._job.slot
        try:
            if self._turn is None:
                self._turn = turn_of(self._options.location.settings(), role, slot)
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


def _jitter() -> float:
    """A random factor from 0.5 to 1, so that runs that were started together do not ask together."""
    return 0.5 + os.urandom(1)[0] / 510
