"""Defines how a run interacts with its caller: stop requests and progress messages."""

import logging
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.hints import library_text
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop


class Frontend:
    """The default frontend, which writes to the log. `polity run` subclasses it.

    Setting `stop` cancels a run whose work has not started. `log` is a function because the application may
    replace its logger.
    """

    def __init__(self, stop: Stop | None = None, log: Callable[[], logging.Logger] = lambda: logger) -> None:
        self.log = log
        self.stop = stop or Stop()

    @property
    def was_signalled(self) -> bool:
        """Whether a stop signal arrived while the run was releasing the role."""
        return False

    def session(
        self, client: Client, timeout_s: float, options: SessionOptions
    ) -> AbstractContextManager[Session]:
        """Borrow the session for one attempt to acquire the role."""
        return client.session(self.stop, timeout_s, options=options)

    @contextmanager
    def releasing_role(self, held: HeldRole) -> Iterator[Stop]:
        """Wrap the release of the role. Yields a new `Stop`, because a stopped run must still release."""
        yield Stop()

    def before_own_term(self, session: Session, seat: str, given: Tenure) -> None:
        """Inspect a tenure that was given to this node before the run replaces it. May raise PolityError."""

    def show_progress(self, text: str) -> None:
        """Show what the run is currently waiting for."""
        self.log().debug("waiting: %s", library_text(text))

    def advise(self, text: str) -> None:
        """Show a notice that does not prevent the run from continuing."""
        self.report(text)

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        """Report why the run is waiting or has failed. An urgent report needs an operator's attention."""
        message = f"{library_text(text)}; {library_text(hint)}" if hint else library_text(text)
        if is_urgent:
            self.log().warning("%s", message)
        else:
            self.log().info("%s", message)


def not_started() -> PolityError:
    """Return the error of a run that was interrupted before its command started."""
    return PolityError("interrupted; nothing was started")
