"""`polity job logs`: the voters say which node made each attempt, and that node has its output."""

import re

from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.results import local_time
from polity_cli.cli.terminal import printable
from polity_cli.client.reports import alive_nodes
from polity_cli.errors import RoleUnfilled, Unfit
from polity_cli.jobs.output import KEPT_ATTEMPTS, Output, State, fetch
from polity_cli.jobs.unit_files import JobUnits
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.slots.runs import SlotRun, read_runs
from polity_cli.system.clock import Deadline

_WHY = {
    State.PRIVATE: "the output is private: run this command as root on {node}",
    State.NOT_KEPT: "{node} has not kept this output: try `{journal}` there",
    State.NOT_ADDED: "{node} has no such job of `polity job add`: see cron's mail or the journal there",
    State.UNREADABLE: "the agent on {node} cannot read the output: run this command as root there",
    State.NO_ANSWER: "no agent answers on {node}, which has the output: run this command as root there",
}


def carry_out(invocation: Invocation, role: str, count: int | None) -> Answer:
    session = invocation.connect()
    if not (runs := invocation.with_retries(lambda: _attempts(invocation, role, count))):
        raise RoleUnfilled(f"no job {role} has run yet", hint="`polity job list` shows the next times")
    alive, silent = alive_nodes(session), set[str]()
    journal, attempts, blocks, why = JobUnits.of(role).journal_command, [], [], ""
    for run in runs:
        node, output = run.node or "", Output(State.NO_ANSWER)
        if node in alive and node not in silent:
            output = fetch(session, invocation.settings, node, role, run.recorded, Deadline(QUERY_TIMEOUT_S))
        if output.state is State.NO_ANSWER:
            silent.add(node)
        why = _WHY.get(output.state, "").format(node=node, journal=journal)
        if node not in alive:
            why = (
                f"the output is on {node}, which is down"
                if node
                else "the voters no longer know which node ran it"
            )
        text = output.tail.decode(errors="backslashreplace")
        lines = (
            re.split(r"\r*\n|\r", text.rstrip("\r\n").expandtabs()) if text else [f"({why or 'no output'})"]
        )
        if output.size > len(output.tail):
            lines.insert(0, f"(the end of {output.size:,} bytes; `{journal}` on {node} has more)")
        blocks.append("\n".join(map(printable, [_heading(run), *lines])))
        attempts.append(
            {"run": run.data(), "state": output.state, "output": None if why else text, "bytes": output.size}
        )
    error = Unfit("cannot show the output of the last attempt", hint=why) if why else None
    return Answer({"role": role, "attempts": attempts}, "\n\n".join(blocks), error)


def _attempts(invocation: Invocation, role: str, count: int | None) -> list[SlotRun]:
    """Oldest first."""
    runs = read_runs(
        invocation.session,
        role,
        count or 1,
        deadline=invocation.deadline,
        counts=lambda run: bool(count) or run.attempt == 1,
    )
    return [run for run in reversed(runs[: count or KEPT_ATTEMPTS]) if count or run.slot == runs[0].slot]


def _heading(run: SlotRun) -> str:
    when = run.slot if run.begun_at is None else local_time(run.begun_at)
    attempt = f"attempt {run.attempt} " if run.attempt > 1 else ""
    return ", ".join(filter(None, [run.node, when, attempt + run.how_it_ended]))
