"""`polity log ROLE`."""

from collections.abc import Sequence

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Options, cached_option, with_options
from polity_cli.cli.results import FROM_LEDGER, local_time
from polity_cli.cli.terminal import printable
from polity_cli.client.explain import never_held
from polity_cli.client.local import known_history
from polity_cli.consensus.history import HistoryEntry, missing
from polity_cli.consensus.tenure import check_role
from polity_cli.system.clock import utc


@click.command(
    cls=Command,
    short_help="List the latest tenures of ROLE: holder, time, reason.",
    exits=(2, 4, 5, 7, 8, 130),
    example="polity log primary -n 50",
)
@click.argument("role")
@click.option(
    "-n",
    "limit",
    type=click.IntRange(1, 500),
    default=20,
    show_default=True,
    metavar="COUNT",
    help="How many tenures to list.",
)
@cached_option
@with_options
def log(role: str, limit: int, cached: bool, options: Options) -> int:
    """List the latest tenures of ROLE, newest last: term, time, holder and reason.

    The list comes from a quorum of the voters. Times are taken from the voters' clocks and shown in the local
    time zone. Each voter keeps the last 400 terms of each role, and the first failure of a service that is
    still unhealthy. Exits with 4 if no node ever held ROLE.
    """
    check_role(role)
    with open_invocation("log", options) as invocation:
        note = ""
        if cached:
            node, ledger = invocation.open_ledger()
            entries = known_history(ledger, role, limit=limit)
            note = f"from the ledger of {node}, which may lack some tenures"
        else:
            session = invocation.connect()
            entries = invocation.with_retries(
                lambda: session.tenures(role, limit=limit, deadline=invocation.deadline)
            )
        data = {
            "role": role,
            "outcome": "told" if entries else "vacant",
            "tenures": [_row(entry) for entry in reversed(entries)],
            "missing": missing(entries)[::-1],
            "source": "ledger" if cached else "quorum",
            "seconds": invocation.seconds(),
        }
        if not entries:
            return invocation.report(Answer(data, error=never_held(role, FROM_LEDGER if cached else "")))
        return invocation.report(Answer(data, "\n".join(_lines(entries)), note=note))


def _row(entry: HistoryEntry) -> dict[str, object]:
    return {
        "term": entry.term,
        "holder": entry.holder,
        "seen": utc(entry.at),
        "reason": entry.reason,
        "slot": entry.slot or None,
        "transferred": entry.is_transfer,
    }


def _lines(entries: Sequence[HistoryEntry]) -> list[str]:
    """Return the table of tenures, oldest first. `entries` are newest first."""
    names = [printable(entry.holder) if entry.holder else "vacant" for entry in entries]
    width, digits = max(map(len, names)), len(str(entries[0].term))
    lines = []
    for index, (entry, name) in reversed(list(enumerate(zip(entries, names, strict=True)))):
        if missing(entries[index : index + 2]):
            lines.append(f"{'...':>{digits}}  terms that no answering voter knows")
        details = [printable(entry.reason)] if entry.reason else []
        details += [f"for the slot {entry.slot}"] if entry.slot else []
        details += ["by a transfer"] if entry.is_transfer else []
        lines.append(
            f"{entry.term:>{digits}}  {local_time(entry.at)}  {name:<{width}}  {'; '.join(details)}".rstrip()
        )
    return lines
