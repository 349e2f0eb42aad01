"""Collects a job's output by finding out where each attempt ran, and then asking that node.

The voters know the latest attempts, and the nodes' own records have the earlier ones.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.jobs.results.history import History
from polity_cli.jobs.results.history_records import AttemptRecord, RunState
from polity_cli.jobs.results.output import KEPT_ATTEMPTS, KEPT_FAILURES, Output, OutputState, fetch
from polity_cli.jobs.schedulers.names import journal_command
from polity_cli.roles.run.slots.attempts import attempt_slot
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun, read_runs
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline

_LAST_LINE_LENGTH = 200
_FATES = {
    RunState.RUNNING: SlotOutcome.RUNNING,
    RunState.DONE: SlotOutcome.ENDED,
    RunState.FAILED: SlotOutcome.ENDED,
    RunState.INTERRUPTED: SlotOutcome.CUT_OFF,
}
_WHY_NOT_SHARED = (
    "{node} does not share the output, because its Serf has no RPC token: run this command on {node}, as "
    "the user who added the job. To read it on any node, add the job again with --shared-output, or "
    "set an RPC token on every node"
)
_WHY_MISSING = {
    OutputState.PRIVATE: "the output is private: run this command on {node}, as the user who added the job",
    OutputState.NOT_KEPT: "{node} has not kept this output{try_journal}",
    OutputState.NOT_ADDED: (
        "{node} has no such job, because it was removed there, or is not from `polity job add`: check cron's "
        "mail or the journal there"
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


def recorded_attempts(session: Session, history: History, role: str) -> list[SlotRun]:
    """Return the attempts in a job's history, oldest first. This needs no quorum.

    If there is one, the voters add the latest attempts of the nodes that have sent no records.
    """
    runs = [_slot_run(run) for job in history.jobs() for run in job.attempts if run.state in _FATES]
    if history.missing:
        with suppress(PolityError):
            known = {run.recorded for run in runs}
            latest = read_runs(session, role, KEPT_FAILURES, deadline=Deadline(ANSWER_S))
            runs += (run for run in latest if run.node in history.missing and run.recorded not in known)
    return sorted(runs, key=lambda run: run.begun_at or 0)


def _slot_run(run: AttemptRecord) -> SlotRun:
    begun_at = int(run.begun_at)
    ended_at = None if run.took_s is None else begun_at + round(run.took_s)
    return SlotRun(
        run.slot,
        _FATES[run.state],
        run.node,
        None,
        begun_at,
        ended_at,
        run.exit_code,
        run.reason,
        attempt=run.attempt,
    )


def with_own_times(
    session: Session, settings: Settings, role: str, logs: Sequence[AttemptLog]
) -> list[AttemptLog]:
    """Return attempts from the voters' log with the times of their commands, where the nodes know them.

    The voters learn of an end only once they have a quorum, which can be much later. Raises SerfError.
    """
    nodes = {log.run.node for log in logs if log.run.node and log.output.state is not OutputState.NO_ANSWER}
    history = History(session, settings, role, min(log.run.begun_at or 0 for log in logs), nodes)
    times = {
        (run.node, run.recorded): run
        for job in history.jobs()
        for run in (_slot_run(run) for run in job.attempts if run.state in _FATES and run.took_s is not None)
    }
    return [
        log._replace(run=log.run._replace(begun_at=own.begun_at, ended_at=own.ended_at, ending=own.ending))
        if log.run.ended_at and (own := times.get((log.run.node, log.run.recorded)))
        else log
        for log in logs
    ]


def last_lines(
    session: Session, settings: Settings, runs: Sequence[tuple[str, AttemptRecord]]
) -> dict[tuple[str, AttemptRecord], str]:
    """Return the last line of output of each failure among these pairs of job and run, oldest first.

    Output that the caller may not read is left out, as is the oldest if time runs out. Raises SerfError.
    """
    lines = {}
    asked = Counter[tuple[str, str]]()
    deadline = Deadline(QUERY_TIMEOUT_S)
    for role, run in reversed(runs):
        if not run.has_failed or asked[role, run.node] >= KEPT_FAILURES or not deadline.left_s():
            continue
        output = fetch(
            session, settings, run.node, role, attempt_slot(run.slot, run.attempt), deadline.within(ANSWER_S)
        )
        may_have_others = output.state in (OutputState.SHOWN, OutputState.NOT_KEPT)
        asked[role, run.node] += 1 if may_have_others else KEPT_FAILURES
        # If polity has stopped the command, its own messages come last, and the reason says the same.
        for line in reversed(re.findall(r"\S[^\r\n]*", output.text)):
            if not (run.reason and line.startswith("polity: ")):
                lines[role, run] = line.rstrip().expandtabs()[:_LAST_LINE_LENGTH]
                break
    return lines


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
        why = _WHY_NOT_SHARED if output.needs_token else _WHY_MISSING.get(output.state, "")
        yield AttemptLog(run, output, why.format(node=run.node, try_journal=try_journal))
