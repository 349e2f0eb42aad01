"""`polity log ROLE`."""

from collections.abc import Sequence

import click

from polity_cli.cli.command import Answer, Invocation, LocalInvocation, run_in_session, run_on_ledger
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
    type=click.IntRange(1, 400),
    default=20,
    show_default=True,
    metavar="COUNT",
    help="How many tenures to list.",
)
@cached_option
@with_options
def log(role: str, limit: int, cached: bool, options: Options) -> None:
    """List the latest tenures of ROLE, the newest last: term, time, holder and reason.

    The list comes from a quorum of the voters. Times are taken from the voters' clocks and shown in the local
    time zone. Each voter keeps the last 400 terms of each role. Exits with 4 if no node ever held ROLE.
    """
    check_role(role)

    def read(local: LocalInvocation) -> Answer:
        found = known_history(local.ledger, role, limit=limit)
        note = f"from the ledger of {local.node}, which may lack some tenures"
        return _answer(role, found, "ledger", local.seconds(), note=note)

    def ask(invocation: Invocation) -> Answer:
        found = invocation.with_retries(
            lambda: invocation.session.tenures(role, limit=limit, deadline=invocation.deadline)
        )
        return _answer(role, found, "quorum", invocation.seconds())

    if cached:
        run_on_ledger("log", options, read)
    run_in_session("log", options, ask)


def _answer(
    role: str, found: Sequence[HistoryEntry], source: str, seconds: float, *, note: str = ""
) -> Answer:
    """The answer with the tenures `found`, the newest first."""
    data = {
        "command": "log",
        "role": role,
        "outcome": "told" if found else "vacant",
        "tenures": [_row(entry) for entry in reversed(found)],
        "missing": missing(found)[::-1],
        "source": source,
        "seconds": seconds,
    }
    if not found:
        return Answer(data, error=never_held(role, FROM_LEDGER if source == "ledger" else ""))
    return Answer(data, "\n".join(_lines(found)), note=note)


def _row(entry: HistoryEntry) -> dict[str, object]:
    return {
        "term": entry.term,
        "holder": entry.holder,
        "seen": utc(entry.at),
        "reason": entry.reason,
        "slot": entry.slot or None,
        "transferred": entry.is_transfer,
    }


def _lines(found: Sequence[HistoryEntry]) -> list[str]:
    """The table of tenures, the oldest first; `found` has the newest first."""
    names = [printable(entry.holder) if entry.holder else "vacant" for entry in found]
    width, digits = max(map(len, names)), len(str(found[0].term))
    lines = []
    for index, (entry, name) in reversed(list(enumerate(zip(found, names, strict=True)))):
        if missing(found[index : index + 2]):
            lines.append(f"{'...':>{digits}}  terms that no answering voter knows")
        details = [printable(entry.reason)] if entry.reason else []
        details += [f"for the slot {entry.slot}"] if entry.slot else []
        details += ["by a transfer"] if entry.is_transfer else []
        lines.append(
            f"{entry.term:>{digits}}  {local_time(entry.at)}  {name:<{width}}  {'; '.join(details)}".rstrip()
        )
    return lines
