"""What connects a run to its user: the request to stop, and messages while the run waits."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from polity_cli.client.connect import open_session
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.run.held_role import HeldRole
from polity_cli.system.log import logger


class Frontend:
    """The frontend of a run inside a program: it logs, and never stops the run. `polity run` overrides it."""

    def should_stop(self) -> bool:
        """Whether the user wants to stop a run whose work has not started yet."""
        return False

    @contextmanager
    def session(self, settings: Settings, timeout_s: float) -> Iterator[Session]:
        """Open the session for one attempt to acquire the role."""
        with open_session(settings, timeout_s, should_stop=self.should_stop) as session:
            yield session

    @contextmanager
    def giving_back(self, held: HeldRole) -> Iterator[Callable[[], bool]]:
        """Surround giving the role back. Yields its own `should_stop`, since a stopped run gives back too."""
        yield lambda: False

    def session_to_give_back(self, held: HeldRole) -> AbstractContextManager[Session] | None:
        """Lend a session, if that is quicker than opening one and as likely to work."""
        return None

    def show_progress(self, text: str) -> None:
        """Show what the run waits for at this moment."""
        logger.debug("waiting: %s", text)

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        """Report why the run waits or has failed. An urgent report needs a person's attention."""
        (logger.warning if is_urgent else logger.info)("%s%s", text, hint and f"; {hint}")
