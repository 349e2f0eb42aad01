"""Collects a job's output by asking the voters where each attempt ran, and then asking that node."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.jobs.results.output import KEPT_ATTEMPTS, Output, OutputState, fetch
from polity_cli.jobs.schedulers.names import journal_command
from polity_cli.roles.run.slots.runs import SlotRun, read_runs
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline

_WHY_MISSING = {
    OutputState.PRIVATE: "the output is private: run this command on {node}, as the user who added the job",
    OutputState.NOT_SHARED: (
        "{node} does not share the output, because its Serf has no RPC token: run this command on {node}, as "
        "the user who added the job. To read it on any node, add the job again with --shared-output, or "
        "set an RPC token on every node"
    ),
    OutputState.NOT_KEPT: "{node} has not kept this output{try_journal}",
    OutputState.NOT_ADDED: (
        "the job was not added with `polity job add` on {node}: check cron's mail or the journal there"
    ),
    OutputState.UNREADABLE: (
        "`polity agent` on {node} cannot read the output: run this command as root there"
    ),
    OutputState.NO_ANSWER: (
        "the output is on {node}, but `polity agent` does not answer: run this command there, as the user "
        "who added the job"
    ),
}


class AttemptLog(NamedTuple):
    """An attempt with its output. `why_missing` is empty if the output can be shown."""

    run: SlotRun
    output: Output
    why_missing: str


def latest_attempts(session: Session, role: str, count: int | None, deadline: Deadline) -> list[SlotRun]:
    """Return the last `count` attempts, or those of the latest slot, oldest first. Raises PolityError."""
    if count:
        return read_runs(session, role, count, deadline=deadline)[:count][::-1]
    runs = read_runs(session, role, 1, deadline=deadline, counts=lambda run: run.attempt == 1)
    return [run for run in reversed(runs[:KEPT_ATTEMPTS]) if run.slot == runs[0].slot]


def logs_of(session: Session, settings: Settings, role: str, runs: Iterable[SlotRun]) -> Iterator[AttemptLog]:
    """Ask the node of each attempt for its output. A silent node is asked only once. Raises SerfError."""
    alive = alive_nodes(session)
    silent = set[str]()
    journal = journal_command(role)
    for run in runs:
        output = Output(OutputState.NO_ANSWER)
        if not run.node:
            yield AttemptLog(run, output, "the voters no longer know which node ran it")
            continue
        if run.node not in alive:
            yield AttemptLog(run, output, f"the output is on {run.node}, which is down")
            continue
        if run.node not in silent:
            output = fetch(session, settings, run.node, role, run.recorded, Deadline(QUERY_TIMEOUT_S))
        if output.state is OutputState.NO_ANSWER:
            silent.add(run.node)
        try_journal = f": try `{journal}` there" if output.has_journal else ""
        why = _WHY_MISSING.get(output.state, "").format(node=run.node, try_journal=try_journal)
        yield AttemptLog(run, output, why)
