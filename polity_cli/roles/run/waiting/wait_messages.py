"""Tells the user why a process is waiting for its role, without repeating the same message."""

from polity_cli.core.config.only_if import CheckFailed
from polity_cli.errors import (
    Busy,
    LostElection,
    NotFit,
    PolityError,
    SerfAuthError,
    SerfProtocolError,
    SerfUntrusted,
)
from polity_cli.hints import text_of
from polity_cli.roles.run.conflicts import Halted
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.spec import RunSpec


class WaitMessages:
    """Reports the progress of one wait, and remembers what it has already reported."""

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._last_topic: object = None
        self.noted: set[str] = set()

    def report_once(self, text: str, *, topic: object, hint: str = "") -> None:
        """Report a message, unless the last message had the same topic. A hint makes the message urgent."""
        if topic != self._last_topic:
            self._frontend.report(text, hint=hint, is_urgent=bool(hint))
        self._last_topic = topic

    def note_once(self, topic: str, text: str) -> None:
        """Show a notice, unless it is empty or one with this topic has been shown."""
        if text and topic not in self.noted:
            self.noted.add(topic)
            self._frontend.advise(text)

    def report_cause(self, spec: RunSpec, why: PolityError) -> None:
        """Report why this run is waiting, unless that repeats the previous message."""
        topic = why.cause if isinstance(why, CheckFailed) else str(why)
        if topic == self._last_topic:
            return
        hint = _hint_for(spec, why)
        self.report_once(f"standing by for {spec.role}: " + text_of(why), topic=topic, hint=hint)


def _hint_for(spec: RunSpec, why: PolityError) -> str:
    """Return a hint if an operator has to act. A hint turns the message into a warning."""
    if isinstance(why, Halted) or (isinstance(why, LostElection) and why.is_gone):
        return why.hint
    if isinstance(why, SerfAuthError | SerfUntrusted | SerfProtocolError):
        return why.hint or "see `polity doctor`"
    # Applications usually show only warnings.
    if spec.is_block and not isinstance(why, LostElection | Busy | NotFit):
        return why.hint or "see `polity doctor`"
    return ""
