"""Formats tenures and times, as text and for the JSON of docs/reference/json.md."""

from collections.abc import Iterable, Sequence

from polity_cli.cli.common.terminal import printable
from polity_cli.core.client.explain import gone_word
from polity_cli.core.consensus.names import invisible_in
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.transport.port import Node
from polity_cli.system.shell import shell_word

FROM_LEDGER = ", as far as this node's ledger knows"


def holder_and_term(tenure: Tenure | None) -> dict[str, object]:
    """Return the keys `holder` and `term`, which are null if the tenure is unknown."""
    return {
        "holder": None if tenure is None else tenure.holder,
        "term": None if tenure is None else tenure.term,
    }


def holder_status(tenure: Tenure, members: Sequence[Node]) -> str | None:
    """Return Serf's status of the holder's node, or None for a vacant role or an unknown node."""
    return next((node.status for node in members if node.name == tenure.holder), None)


def sentence(role: str, tenure: Tenure, members: Sequence[Node] = ()) -> str:
    """Return a sentence on who holds the role, with the holder's status unless `members` shows it alive.

    A role whose name has an invisible character is quoted for bash, so that people can type it.
    """
    if not role.isprintable() or invisible_in(role):
        role = shell_word(role)
    if tenure.holder is None:
        return f"{role} is vacant (term {tenure.term})"
    if tenure.is_paused:
        return f"{role} is paused (term {tenure.term})"
    gone = gone_word(tenure, members) if members else ""
    # Escape the name now: in the finished answer, a newline in a name looks like any other line break.
    return f"{printable(tenure.holder)} holds {role} (term {tenure.term}){gone}"


def seats_as_json(seats: Iterable[tuple[int, str, Tenure]]) -> list[dict[str, object]]:
    """Return the value of the JSON key `seats`, from the number, name and tenure of each seat."""
    return [{"seat": number, "role": role, **holder_and_term(tenure)} for number, role, tenure in seats]
