"""Runs a command's work, prints its answer and ends the process with the exit code."""

import json
from collections.abc import Callable, Iterable, Mapping
from time import monotonic, sleep
from typing import NamedTuple, NoReturn, TypeVar

from polity_cli.cli import terminal
from polity_cli.cli.interruption import Interrupted, Interruption
from polity_cli.cli.options import Options
from polity_cli.cli.progress import Progress
from polity_cli.client.connect import connect_to_agent, open_session
from polity_cli.client.local import node_name, open_ledger
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.errors import FoundingRefused, NoQuorum, PolityError
from polity_cli.system.clock import Deadline
from polity_cli.voter.ledger import Ledger

T = TypeVar("T")

_RETRY_S = 0.4


class Answer(NamedTuple):
    """What a command prints: `data` with --json, else `text`; `note` goes to stderr unless --json is given.

    `error` makes the exit code, and is None for a plain yes.
    """

    data: Mapping[str, object]
    text: str = ""
    error: PolityError | None = None
    note: str = ""


class Invocation(NamedTuple):
    """A command's session, options and time limit. `later` has work for the time after the answer."""

    session: Session
    options: Options
    settings: Settings
    progress: Progress
    interruption: Interruption
    later: list[Callable[[], None]]
    started: float

    def left_s(self) -> float:
        """Seconds until the time limit; above 0 even after it, so that every step asks at least once."""
        return max(0.001, self.started + self.options.timeout - monotonic())

    @property
    def deadline(self) -> Deadline:
        return Deadline(self.left_s())

    def with_new_deadline(self) -> "Invocation":
        """The same invocation with its time limit counted from now."""
        return self._replace(started=monotonic())

    def seconds(self) -> float:
        """Seconds since the command began, to the millisecond."""
        return round(monotonic() - self.started, 3)

    def with_retries(self, operation: Callable[[], T]) -> T:
        """Run an operation. With --wait, repeat it while voters are missing, for a quorum or a founding."""
        while True:
            try:
                return operation()
            except (NoQuorum, FoundingRefused) as error:
                if not self.options.wait or self.left_s() <= _RETRY_S or self.interruption.signal:
                    raise
                self.progress.note(str(error))
                sleep(_RETRY_S)


class LocalInvocation(NamedTuple):
    """An invocation with --cached, which has this node's ledger and no session."""

    node: str
    ledger: Ledger
    interruption: Interruption
    started: float

    def seconds(self) -> float:
        """Seconds since the command began, to the millisecond."""
        return round(monotonic() - self.started, 3)


def with_session(
    command: str,
    options: Options,
    work: Callable[[Invocation], T],
    *,
    progress: Progress,
    interruption: Interruption,
    later: list[Callable[[], None]],
) -> T:
    """Do `work` with a session on the local agent. Raises PolityError and Interrupted.

    Appends to `later` what the caller must run after it has printed the answer.
    """
    settings = options.location.settings()
    interruption.listen(lambda: progress.draw(f"waiting for the Serf agent at {settings.rpc_addr}"))

    started = monotonic()
    try:
        with open_session(
            settings, options.timeout, watch=progress, should_stop=lambda: interruption.signal != 0
        ) as session:
            if command in ("found", "dissolve") or command.startswith("voters "):
                session.suppress_hook_checks()
            progress.members = session.members
            interruption.note_requests()
            try:
                return work(Invocation(session, options, settings, progress, interruption, later, started))
            finally:
                # The table of `polity voters` shows rolled back ledgers itself.
                progress.end(session.undecodable_answers, () if command == "voters" else session.rolled_back)
                later.append(session.save_serials)
    finally:
        progress.clear()


def run_in_session(command: str, options: Options, work: Callable[[Invocation], Answer]) -> NoReturn:
    """Do `work` with a session on the local agent, print its answer, and end the process."""
    interruption = Interruption()
    progress = Progress(verbose=options.verbose, started=monotonic())
    later: list[Callable[[], None]] = []
    run_and_exit(
        command,
        lambda: with_session(
            command, options, work, progress=progress, interruption=interruption, later=later
        ),
        as_json=options.as_json,
        interruption=interruption,
        later=later,
    )


def run_on_ledger(command: str, options: Options, work: Callable[[LocalInvocation], Answer]) -> NoReturn:
    """Do `work` with this node's ledger, print its answer, and end the process. Asks only the Serf agent."""
    interruption = Interruption()
    status = terminal.StatusLine(enabled=not options.verbose)

    def run() -> Answer:
        settings = options.location.settings()
        interruption.listen(lambda: status.draw(f"waiting for the Serf agent at {settings.rpc_addr}"))

        started = monotonic()
        try:
            with connect_to_agent(settings, options.timeout) as serf:
                node = node_name(serf)
        finally:
            status.clear()
        interruption.note_requests()
        ledger = open_ledger(settings.state_dir, settings.namespace, node)
        try:
            return work(LocalInvocation(node, ledger, interruption, started))
        finally:
            ledger.close()

    run_and_exit(command, run, as_json=options.as_json, interruption=interruption)


def run_and_exit(
    command: str,
    run: Callable[[], Answer],
    *,
    as_json: bool,
    interruption: Interruption | None = None,
    later: Iterable[Callable[[], None]] = (),
) -> NoReturn:
    """Run a command's work, print its answer or its error, then run `later` and end the process."""
    interruption = interruption or Interruption()
    code = None
    try:
        answer = run()
    except PolityError as problem:
        answer = failure(command, problem)
    except Interrupted:
        code = 128 + interruption.signal
        answer = failure(command, PolityError(interruption.message()))
    error = answer.error
    if interruption.signal and error is not None and _is_undecided(error):
        # A decided outcome keeps its own exit code, even if there was a signal.
        code = 128 + interruption.signal
        may = "may still" if error.exit_code == 6 else "cannot"
        terminal.print_error(PolityError(f"interrupted; the command {may} take effect"))
    print_and_exit(answer, code, as_json=as_json, later=later)


def failure(command: str | None, error: PolityError) -> Answer:
    """The answer of a command that failed without an outcome of its own."""
    return Answer({"command": command, "outcome": "error"}, error=error)


def print_and_exit(
    answer: Answer, code: int | None = None, *, as_json: bool, later: Iterable[Callable[[], None]] = ()
) -> NoReturn:
    """Print the answer, run `later`, and end the process with `code`, by default the error's."""
    error = answer.error
    if code is None:
        code = 0 if error is None else error.exit_code
    is_written = True
    if as_json:
        data = dict(answer.data)
        if error is not None:
            data |= {"error": str(error), "hint": error.hint, "exit_code": code}
        # In ASCII, which every locale can print and which cannot control a terminal.
        is_written = terminal.write_answer(json.dumps(data))
    elif answer.text:
        is_written = terminal.write_answer("\n".join(map(terminal.printable, answer.text.split("\n"))))
    if error is not None:
        terminal.print_error(error)
    if answer.note and not as_json:
        terminal.say(answer.note)
    for work in later:
        work()
    terminal.exit_now(code if is_written else 1)


def _is_undecided(error: PolityError) -> bool:
    """Whether an operation ended without a decision. An interrupted founding raises FoundingRefused."""
    return error.exit_code in (5, 6) or isinstance(error, FoundingRefused)
