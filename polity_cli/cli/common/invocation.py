"""Manages one invocation of a command: its connection, deadline, signals, status line and result.

A command uses it like this:

    with open_invocation("roles", options) as invocation:
        session = invocation.connect()
        ...
        return invocation.report(answer)
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cached_property
from math import inf

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer, failure, report
from polity_cli.cli.common.interruption import Interrupted, Interruption
from polity_cli.cli.common.options import Options
from polity_cli.cli.common.progress import WAITING_FOR_VOTERS, ProgressLine
from polity_cli.cli.common.terminal import status_line
from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name, open_ledger
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.client.silent_voter import explain_missing_votes, explain_stopped_agent
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.core.operations.starting_agents import RETRY_S
from polity_cli.core.transport.served_serf import check_same_serf
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import (
    ElectionAborted,
    FoundingRefused,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    SerfUnreachable,
)
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.disks import HUNG_S, hung_disk
lazy from polity_cli.cli.common.new_node import offer_demo

_SETUP_COMMANDS = ("init", "join")
"""These start Serf themselves, so their user is past trying polity out."""
_COMMANDS_NEEDING_LEDGER = "dissolve", "voters rescue"


class Invocation:
    """The state of a running command. `command` is the command's name in JSON, such as "voters add"."""

    def __init__(self, command: str, options: Options) -> None:
        self.command = command
        self.options = options
        self.interruption = Interruption()
        self.restart_clock()
        self.progress = ProgressLine(verbose=options.verbose, started=self._started)
        self._resources = ExitStack()
        self._client: Client | None = None
        self._session: Session | None = None

    @cached_property
    def settings(self) -> Settings:
        return self.options.location.settings()

    @property
    def session(self) -> Session:
        """The session that `connect` has opened."""
        assert self._session is not None
        return self._session

    def restart_clock(self) -> None:
        """Count `seconds` and the deadline from now."""
        self._started = monotonic()
        self.deadline = Deadline(self.options.timeout)

    def seconds(self) -> float:
        """Return the seconds since the command started, to the millisecond."""
        return round(monotonic() - self._started, 3)

    def client(self) -> Client:
        """Return the command's client, which bypasses the local ledger if this node's disk hangs."""
        if self._client is None:
            self._client = Client(self.settings, warn=self._warn)
            if self.command not in _COMMANDS_NEEDING_LEDGER and self._client.avoid_hung_disk(
                self._disk_limit_s
            ):
                self._warn(f"{hung_disk(self.settings.state_dir)}; continuing without this node's ledger")
        return self._client

    def _warn(self, text: str) -> None:
        terminal.say(f"polity: {text}")

    @property
    def _disk_limit_s(self) -> float:
        return min(HUNG_S, self.options.timeout / 2)

    def connect(
        self,
        *,
        warn_of_rollbacks: bool = True,
        waits_for_agent: bool = True,
        reads_start_times: bool = False,
        suppresses_hook_checks: bool = False,
    ) -> Session:
        """Connect to the local Serf agent and return a session.

        Once connected, a stop signal no longer aborts the command at once: the operation first gets time to
        report its outcome. For the last three arguments, see `SessionOptions`.
        """
        options = SessionOptions(
            waits_for_agent=waits_for_agent,
            reads_start_times=reads_start_times,
            suppresses_hook_checks=suppresses_hook_checks,
        )
        self._begin_serf_wait()
        progress = self.progress
        session = self._session = self._resources.enter_context(
            self.client().session(self.interruption, self.options.timeout, watch=progress, options=options)
        )
        self._resources.callback(
            lambda: progress.end(
                session.undecodable_answers, session.rolled_back if warn_of_rollbacks else ()
            )
        )
        progress.members = session.members
        status_line.start(WAITING_FOR_VOTERS)
        self.interruption.defer_signals()
        return session

    def check_connection(self) -> None:
        """Like `connect`, for a command that then opens its own sessions."""
        self.connect()
        self.close()
        status_line.start(WAITING_FOR_VOTERS)

    def open_ledger(self) -> tuple[str, Ledger]:
        """Return this node's name and ledger, for --cached.

        The name comes from the local Serf agent. No voter is asked.
        """
        self._begin_serf_wait()
        with connect_to_serf(self.settings, self.options.timeout) as serf:
            node = node_name(serf)
            self.interruption.defer_signals()
            if Client.dialer.is_disk_hung(self.settings, self.options.timeout):
                raise hung_disk(self.settings.state_dir)
            check_same_serf(serf, self.settings, node)
        ledger = open_ledger(self.settings.state_dir, self.settings.namespace, node)
        return node, self._resources.enter_context(closing(ledger))

    @contextmanager
    def admitted(self, caller: Caller) -> Iterator[None]:
        """Wait for the other commands of this node, if it has no agent.

        The wait does not count towards the default time limit. A limit that the user has set is kept, and
        half of it is left for the voters.
        """
        is_fixed = self.options.has_timeout
        started_s = monotonic()
        with admitted(
            self.session,
            caller,
            self.options.timeout,
            wait_s=self.deadline.left_s() / 2 if is_fixed else inf,
            is_fixed=is_fixed,
            on_wait=self.progress.note,
        ):
            if not is_fixed:
                self.deadline.at_s += monotonic() - started_s
            yield

    def with_retries[T](self, operation: Callable[[], T]) -> T:
        """Call `operation`. With --wait, retry while too few voters answer to decide or to bootstrap."""
        while True:
            try:
                return operation()
            except (NoQuorum, FoundingRefused) as error:
                if not self.await_retry(error):
                    raise

    def await_retry(self, error: PolityError) -> bool:
        """With --wait and enough time left, show the error, pause and return True."""
        if not self.options.wait or self.deadline.left_s() <= RETRY_S or self.interruption.signal:
            return False
        self.progress.note(str(error))
        self.interruption.wait(RETRY_S)
        return True

    def report(self, answer: Answer, *, is_error_shown: bool = False) -> int:
        """End the session, print the answer with the key `command` added, and return the exit code."""
        self.close()
        code = None
        error = answer.error
        if error is not None and self._session is not None:
            explain_missing_votes(self._session, error)
            if not self.interruption.signal:
                explain_stopped_agent(self._session, error)
        # A decided outcome keeps its own exit code, even after a signal.
        if self.interruption.signal and error is not None and _is_undecided(error):
            code = 128 + self.interruption.signal
            may = "may still" if error.exit_code == OutcomeUnknown.exit_code else "cannot"
            terminal.print_error(PolityError(f"interrupted; the command {may} take effect"))
        elif self.interruption.signal and isinstance(error, ElectionAborted):
            code = 128 + self.interruption.signal
        if isinstance(error, SerfUnreachable) and self.command not in _SETUP_COMMANDS:
            offer_demo(error, self.settings)
        status_line.stop()
        answer = answer._replace(data={"command": self.command, **answer.data})
        return report(answer, as_json=self.options.as_json, code=code, is_error_shown=is_error_shown)

    def close(self) -> None:
        """End the session or close the ledger. May be called twice."""
        self._resources.close()
        status_line.text = self._default_status

    def show_status(self) -> None:
        """Start the status line. With --json that is left to `connect`, because a program is reading."""
        if not self.options.as_json:
            status_line.start(self._default_status)

    @property
    def _default_status(self) -> str:
        """The status line for a delay that no `waiting_for` block explains."""
        return "" if self.options.as_json else f"polity {self.command} is still running"

    def disconnect(self) -> None:
        """Close the client. This waits for the disk, so it comes last."""
        if self._client is not None:
            with suppress(Interrupted):  # the answer is already printed, so a signal keeps the exit code
                self._client.close()

    def _begin_serf_wait(self) -> None:
        """Handle signals from now on, and show the status line if the Serf agent is slow to answer."""
        status_line.start(f"waiting for the Serf agent at {self.settings.rpc_addr}")
        self.interruption.listen()


@contextmanager
def open_invocation(command: str, options: Options) -> Iterator[Invocation]:
    """Yield an invocation. If the block raises PolityError or Interrupted, report that as the answer.

    Click then returns the exit code to `main`, as if the command had returned it.
    """
    invocation = Invocation(command, options)
    interruption = invocation.interruption
    try:
        with closing(invocation):
            invocation.show_status()
            yield invocation
    except PolityError as error:
        raise click.exceptions.Exit(invocation.report(failure(command, error))) from None
    except (Interrupted, RuntimeError) as error:
        # A signal within `Condition.wait` leaves the lock unacquired, and its release then fails.
        if isinstance(error, RuntimeError) and not isinstance(error.__context__, Interrupted):
            raise
        answer = failure(command, PolityError(interruption.message()))
        code = report(answer, as_json=options.as_json, code=128 + interruption.signal)
        raise click.exceptions.Exit(code) from None
    finally:
        status_line.stop()
        invocation.disconnect()


def _is_undecided(error: PolityError) -> bool:
    """Return whether an operation stopped without a decision.

    FoundingRefused counts too, because an interrupted bootstrap raises that error.
    """
    is_undecided = error.exit_code in (NoQuorum.exit_code, OutcomeUnknown.exit_code)
    return is_undecided or isinstance(error, FoundingRefused)
