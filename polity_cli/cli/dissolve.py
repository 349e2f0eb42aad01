"""`polity dissolve`."""

import click

from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.options import Command, Options, with_options
from polity_cli.cli.results import sentence
from polity_cli.cli.terminal import printable
from polity_cli.errors import BadInput
from polity_cli.membership import dissolve as dissolution
from polity_cli.membership.dissolve import Inventory, Kept, rows


@click.command(
    cls=Command,
    short_help="Leave this polity for good, after two polities met.",
    exits=(2, 6, 7, 8, 130),
    example="polity dissolve --yes",
)
@click.option("--yes", is_flag=True, help="Leave the polity. Without this, only show what would be lost.")
@with_options
def dissolve(yes: bool, options: Options) -> None:
    """Take this node out of its polity for good, because two polities have met in one cluster.

    Shows the roles of the polity first. With --yes, the command writes them to a file, keeps the ledger in
    another file beside it, and gives this node a new voter that belongs to no polity. No restart is needed.
    Do this on each node of the polity that is to end, then run `polity voters sync` on a node of the other
    polity.
    """

    def work(invocation: Invocation) -> Answer:
        session = invocation.session
        found = dissolution.take_inventory(session, deadline=invocation.deadline)
        if found is None:
            hint = (
                "When no node of its old polity is left, run `polity voters sync` on a node of the other one."
            )
            data = _data("nothing_to_do", session.node, None, None, hint, invocation.seconds())
            return Answer(data, f"{session.node} belongs to no polity", note=hint)
        if not yes:
            hint = _consequences(found)
            data = _data("planned", session.node, found, None, hint, invocation.seconds())
            error = BadInput("nothing was done: this cannot be undone, so it needs --yes", hint=hint)
            return Answer(data, _describe(found), error)
        kept = dissolution.leave(session, found)
        hint = _next_steps(session.node, found)
        text = (
            f"{_describe(found)}\n{session.node} has left polity {found.polity.hex()}\n"
            f"its ledger is kept in {kept.ledger}\nits roles are listed in {kept.roles}"
        )
        data = _data("dissolved", session.node, found, kept, hint, invocation.seconds())
        return Answer(data, text, note=hint)

    run_in_session("dissolve", options, work)


def _data(
    outcome: str, node: str, found: Inventory | None, kept: Kept | None, hint: str, seconds: float
) -> dict[str, object]:
    return {
        "command": "dissolve",
        "outcome": outcome,
        "node": node,
        "polity": None if found is None else found.polity.hex(),
        "roles": [] if found is None else rows(found),
        "ledger": None if kept is None else kept.ledger,
        "list": None if kept is None else kept.roles,
        "same": [] if found is None else list(found.same),
        "others": [] if found is None else list(found.others),
        "hint": hint,
        "seconds": seconds,
    }


def _describe(found: Inventory) -> str:
    nodes = ", ".join(found.same) or "no node"
    lines = [f"polity {found.polity.hex()}, electorate {found.epoch}, answered by {nodes}"]
    if found.others:
        lines.append(f"in another polity: {', '.join(found.others)}")
    lines = [printable(line) for line in lines]
    for role, tenure, source in found.roles:
        lines.append(f"  {sentence(role, tenure)}{'' if source == 'quorum' else ', according to its ledger'}")
    return "\n".join(lines if found.roles else [*lines, "  no roles"])


def _consequences(found: Inventory) -> str:
    if not found.others:
        return (
            "no node of another polity answers here: if there is no other, --yes gives up the only polity, "
            "with all its roles"
        )
    return (
        "with --yes this node leaves its polity, whose roles end when its last node has left (of "
        f"{', '.join(found.same)}). The polity of {', '.join(found.others)} keeps its roles"
    )


def _next_steps(node: str, found: Inventory) -> str:
    rest = [name for name in found.same if name != node]
    first = f"Now run `polity dissolve --yes` on {', '.join(rest)}, then" if rest else "Now run"
    other = found.others[0] if found.others else "a node of the other polity"
    return (
        f"{first} `polity voters sync` on {other}. The other polity counts its own terms, which may be "
        "lower: reset each resource that has seen a term of this list as a fencing token."
    )
