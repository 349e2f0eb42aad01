"""What connects a run to its user: the request to stop, and messages while the run waits."""

import logging
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from polity_cli.client.client import Client
from polity_cli.client.library_words import reworded
from polity_cli.client.session import Session
from polity_cli.consensus.tenure import Tenure
from polity_cli.run.held_role import HeldRole
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop


class Frontend:
    """The frontend of a run inside a program, which logs. `polity run` overrides it.

    `stop` ends a run whose work has not started yet. `log` returns the logger, which may be replaced.
    """

    def __init__(self, stop: Stop | None = None, log: Callable[[], logging.Logger] = lambda: logger) -> None:
        self.log = log
        self.stop = stop or Stop()

    @property
    def was_signalled(self) -> bool:
        """Whether the user has asked the run to stop while it gave the role back."""
        return False

    def session(self, client: Client, timeout_s: float) -> AbstractContextManager[Session]:
        """Borrow the session for one attempt to acquire the role."""
        return client.session(self.stop, timeout_s)

    @contextmanager
    def giving_back(self, held: HeldRole) -> Iterator[Stop]:
        """Surround giving the role back. Yields a stop of its own, since a stopped run gives back too."""
        yield Stop()

    def before_own_term(self, session: Session, seat: str, given: Tenure) -> None:
        """Hear of a tenure that was given to this node, before the run replaces it. May raise PolityError."""

    def show_progress(self, text: str) -> None:
        """Show what the run waits for at this moment."""
        self.log().debug("waiting: %s", reworded(text))

    def advise(self, text: str) -> None:
        """Say what the user should know, although it keeps the run from nothing."""
        self.report(text)

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        """Report why the run waits or has failed. An urgent report needs a person's attention."""
        message = f"{reworded(text)}; {reworded(hint)}" if hint else reworded(text)
        if is_urgent:
            self.log().warning("%s", message)
        else:
            self.log().info("%s", message)
