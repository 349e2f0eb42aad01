"""Runs operations on a role, and turns their outcomes into the JSON of docs/json.md."""

from collections.abc import Callable
from typing import NoReturn

from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.options import Options
from polity_cli.client.explain import error_of
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.errors import NoQuorum, OutcomeUnknown, PolityError


def run_operation(
    command: str,
    role: str,
    options: Options,
    purpose: Purpose,
    operation: Callable[..., Outcome],
    answer: Callable[[Invocation, Outcome, PolityError | None], Answer],
    *,
    is_typed: bool = True,
) -> NoReturn:
    """Run an operation on a role in a session, print its outcome, and end the process.

    `operation` takes the session, a role and its limits. If a person has typed `role`, that may be another
    one that looks the same. `answer` gives the command's own keys and text; the keys that all operations have
    are added here, and may be replaced by it.
    """

    def work(invocation: Invocation) -> Answer:
        session = invocation.session

        def run(name: str) -> Outcome:
            return operation(session, name, deadline=invocation.deadline, retry=options.wait)

        def run_typed() -> Outcome:
            outcome = run(role)
            other = session.names.meant_instead(role, outcome, invocation.deadline)
            return outcome if other is None else run(other)

        outcome, error = decide(invocation, purpose, role, run_typed if is_typed else lambda: run(role))
        own = answer(invocation, outcome, error)
        head = {"command": command, "role": role, "outcome": outcome.verdict.value}
        return own._replace(data={**head, **own.data, **about(invocation, outcome)})

    run_in_session(command, options, work)


def decide(
    invocation: Invocation, purpose: Purpose, role: str, operation: Callable[[], Outcome]
) -> tuple[Outcome, PolityError | None]:
    """Run an operation on a role. Returns its outcome, and the error that explains it unless it is a yes.

    Two errors count as outcomes too: no quorum to learn the electorate from, and an unknown founding.
    """
    try:
        outcome = invocation.with_retries(operation)
    except (NoQuorum, OutcomeUnknown) as error:
        is_unknown = isinstance(error, OutcomeUnknown)
        verdict = Verdict.UNKNOWN if is_unknown else Verdict.NO_QUORUM
        none: frozenset[bytes] = frozenset()
        return Outcome(verdict, None, None, none, none, 0, 0, 0, may_take_effect=is_unknown), error
    session = invocation.session
    return outcome, error_of((purpose, role), outcome, session.electorate(), session.last_members)


def about(invocation: Invocation, outcome: Outcome) -> dict[str, object]:
    """The keys at the end of every operation's object."""
    return {
        "votes": {
            "yes": len(outcome.yes),
            "no": len(outcome.no),
            "required": outcome.required,
            "population": outcome.population,
        },
        "round_trips": outcome.round_trips,
        "seconds": invocation.seconds(),
        "silent": list(outcome.silent),
        "may_take_effect": outcome.may_take_effect,
    }
