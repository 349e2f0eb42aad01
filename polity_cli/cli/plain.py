"""What `polity elect`, `polity recall` and `polity who` do, and a parser for their simplest command lines.

Importing click takes longer than an election. So this module does not import it, and `main.py` calls `run`
before it loads click.
"""

from collections.abc import Sequence
from typing import NoReturn

from polity_cli.cli.arguments import Options
from polity_cli.cli.command import Answer, Invocation, LocalInvocation, run_on_ledger
from polity_cli.cli.electorate_text import founded
from polity_cli.cli.operation import run_operation
from polity_cli.cli.results import FROM_LEDGER, holder_and_term, holder_status, sentence
from polity_cli.client.explain import never_held, shell_word
from polity_cli.client.local import known_tenure
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import MAX_NODE_BYTES, Tenure, check_name, check_role
from polity_cli.errors import PolityError, RoleUnfilled
from polity_cli.membership.advice import advice
from polity_cli.membership.first_election import elect_or_found
from polity_cli.transport.port import Node


def run(command: str, *words: str) -> None:
    """Run the command if `words` are a role and flags that are known here; otherwise return."""
    flags = {word for word in words if word.startswith("-")}
    roles = [word for word in words if word not in flags]
    own = {"--cached", "--quiet", "-q"} if command == "who" else set()
    if len(roles) != 1 or flags - own - {"--json"}:
        return
    role, options = roles[0], Options(as_json="--json" in flags)
    match command:
        case "elect":
            elect(role, options)
        case "recall":
            recall(role, options)
        case "who":
            who(role, options, cached="--cached" in flags, quiet=bool(flags & {"--quiet", "-q"}))


def elect(role: str, options: Options, *, reason: str = "") -> NoReturn:
    check_role(role)

    def answer(invocation: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        session, tenure = invocation.session, outcome.tenure
        text = note = ""
        if error is None and tenure is not None:
            verb = "holds" if outcome.verdict is Verdict.WON else "already holds"
            text = f"{session.node} {verb} {role} (term {tenure.term})"
            if outcome.verdict is Verdict.WON:
                note = session.names.note_on_case(role, tenure)
        if session.founded is not None:
            note = f"{founded(session.founded)}. {advice(session.founded)}".strip()
        return Answer({**holder_and_term(tenure), "candidate": session.node}, text, error, note)

    run_operation(
        "elect",
        role,
        options,
        Purpose.ELECT,
        lambda session, name, **limits: elect_or_found(session, name, reason=reason, **limits),
        answer,
    )


def recall(
    role: str, options: Options, *, holder: str | None = None, term: int | None = None, reason: str = ""
) -> NoReturn:
    check_role(role)
    if holder is not None:
        check_name(holder, "holder's name", MAX_NODE_BYTES)

    def answer(_: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        tenure, previous = outcome.tenure, outcome.previous_holder
        if tenure is not None and outcome.verdict is Verdict.GUARD:
            previous = tenure.holder
        text = ""
        if error is None and tenure is not None:
            text = f"{role} is vacant (term {tenure.term}); {previous or 'another node'} held it"
        return Answer({"previous_holder": previous, "term": tenure.term if tenure else None}, text, error)

    run_operation(
        "recall",
        role,
        options,
        Purpose.RECALL,
        lambda session, name, **limits: session.recall(
            name, holder=holder, term=term, reason=reason, **limits
        ),
        answer,
    )


def who(role: str, options: Options, *, cached: bool = False, quiet: bool = False) -> NoReturn:
    check_role(role)

    def read(local: LocalInvocation) -> Answer:
        answer = _holder(role, known_tenure(local.ledger, role), (), quiet=quiet, is_cached=True)
        if quiet and answer.text:
            answer = answer._replace(note=f"from the ledger of {local.node}, which may be out of date")
        data = {"command": "who", "role": role, **answer.data, "seconds": local.seconds()}
        return answer._replace(data=data)

    def answer(invocation: Invocation, outcome: Outcome, error: PolityError | None) -> Answer:
        if error is None and outcome.tenure is not None:
            return _holder(role, outcome.tenure, invocation.session.last_members, quiet=quiet)
        unknown = {**holder_and_term(None), "source": "quorum", "slot": None, "holder_status": None}
        return Answer(unknown, error=error)

    if cached:
        run_on_ledger("who", options, read)

    run_operation(
        "who",
        role,
        options,
        Purpose.QUERY,
        lambda session, name, **limits: session.who(name, **limits),
        answer,
    )


def _holder(
    role: str, tenure: Tenure, members: Sequence[Node], *, quiet: bool, is_cached: bool = False
) -> Answer:
    known = FROM_LEDGER if is_cached else ""
    data = {
        "outcome": "vacant" if tenure.is_vacant else "held",
        **holder_and_term(tenure),
        "source": "ledger" if is_cached else "quorum",
        "slot": tenure.slot or None,
        "holder_status": holder_status(tenure, members),
    }
    if tenure.holder is not None:
        return Answer(data, tenure.holder if quiet else f"{sentence(role, tenure, members)}{known}")

    if tenure.is_unused:
        return Answer(data, error=never_held(role, known, is_forgotten=tenure.is_forgotten))
    hint = f"`polity elect {shell_word(role)}` fills it"
    return Answer(data, error=RoleUnfilled(f"{sentence(role, tenure)}{known}", hint=hint))
