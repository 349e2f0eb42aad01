"""`python -m tests.real.netns.halting_command HALT ARGS...` runs `polity ARGS`, which pauses itself at a
message.

HALT is for example `before:accept`, `after:stand` or, in a joint epoch, `after:joint-listballots`. The
process sends itself SIGSTOP before or after it sends the first such message to the voters, by whatever way.
A test can then resume or kill it exactly between the two phases of an operation. Everything else is the
shipped command.
"""

import os
import signal
import sys

from polity_cli.cli.main import main
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.consensus.messages import Query
from polity_cli.core.consensus.tenure import is_joint_epoch


def halt_at(when: str, kind: str) -> None:
    """Lets this process pause itself once, before or after it sends a message of this kind."""
    shipped = Broadcaster.ask
    waiting = [kind]

    def ask(self: Broadcaster, message: Query, *, again: bool) -> None:
        name = type(message).__name__.lower()
        here = name in waiting or (f"joint-{name}" in waiting and is_joint_epoch(message.epoch))
        if here and when == "before":
            halt()
        shipped(self, message, again=again)
        if here and when == "after":
            halt()

    def halt() -> None:
        waiting.clear()
        os.kill(os.getpid(), signal.SIGSTOP)

    Broadcaster.ask = ask


if __name__ == "__main__":
    halt_at(*sys.argv.pop(1).split(":"))
    main()
