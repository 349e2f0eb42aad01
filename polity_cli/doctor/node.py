"""Checks this node's state directory, ledger and hook, and whether its voter answers.

`agent_user` is the user who runs the agent, if that is another one. Commands then work through the agent, and
must not be sent into its state directory: the files that root creates there would lock its owner out.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress

from polity_cli.core.client.local import find_agent
from polity_cli.core.config.paths import is_in_use
from polity_cli.core.config.serf_handler import hook_path, state_dir_obstacle
from polity_cli.core.config.settings import Settings, namespace_option
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import NO_POLITY, ROLLED_BACK, Fetch, Page, Refusal
from polity_cli.core.membership.rescue import reports_on
from polity_cli.core.transport.agent_link import NOTICE, AgentLink, ask_and_listen
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.serf_queries import RELAY_FACTOR
from polity_cli.core.transport.spares import auto_tag
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.ledger_files import ledgers_in
from polity_cli.core.wire import codec
from polity_cli.doctor.agent_process import where_agent_logs
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding, rollback
from polity_cli.errors import LedgerError
from polity_cli.monitoring.reports.inspector import report_on_space
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.handlers import has_hook, parse_handlers
from polity_cli.serf.tags import tags_of
from polity_cli.serf.types import Done, Response
from polity_cli.system.clock import Deadline, monotonic, random_bytes
from polity_cli.system.disks import file_system, is_on_network
from polity_cli.system.waits import waiting_for

_BUSY_TIMEOUT_S = 8.0
"""The time limit if a voter should answer. It may be slow: Serf runs its event handlers one by one."""
_SLOW_MS = 500
# How long to wait after the first answer, in case a second program with the same node name answers too.
_MORE_ANSWERS_S = 0.1
_VOLATILE_FILE_SYSTEMS = ("tmpfs", "ramfs")
# Cron and systemd do not inherit a variable from the user's shell, so the new path belongs in the file.
_MOVE_STATE = (
    "on one node at a time, disable any cron line for `polity agent`, stop the agent (or Serf, if it uses "
    "polity-hook), and move the files with that node's name to a directory on a local disk. Set state_dir in "
    "polity.toml to that directory, and correct any --state-dir or POLITY_STATE_DIR, also in Serf's event "
    "handlers. Start the program again as the same user, and restore the cron line"
)


def check_state_dir(settings: Settings, agent_user: str | None = None) -> Iterator[Finding]:
    """Check that the state directory is writable, is on a persistent local disk, and has free space."""
    path = existing = settings.state_dir
    while not os.path.isdir(existing):
        existing = os.path.dirname(os.path.abspath(existing))
    is_writable = os.access(existing, os.W_OK)
    if agent_user and not (is_writable and is_in_use(path)):
        yield Finding("state directory", OK, _left_to(agent_user))
        return
    if not is_writable:
        yield Finding(
            "state directory",
            FAIL,
            f"{path} cannot be written by this user",
            "run this command as the user of `polity agent` (or of Serf, if it uses polity-hook), or set "
            "POLITY_STATE_DIR (--state-dir) to a directory of your own",
        )
        return
    kind = file_system(existing)
    space = report_on_space(existing)
    free_mb = space.free_bytes >> 20
    if kind in _VOLATILE_FILE_SYSTEMS:
        yield Finding(
            "state directory",
            WARN,
            f"{path} is on {kind}, which loses its content at a reboot",
            f"{_MOVE_STATE}. A voter that loses its ledger (its record of votes) cannot vote until it is "
            "added again",
        )
    elif space.disk_fault or space.is_disk_low:
        yield Finding(
            "state directory",
            WARN,
            f"only {free_mb} MB are free at {path}",
            "free some space. Never delete the ledger, which stores this node's votes",
        )
    elif is_on_network(existing):
        yield Finding(
            "state directory",
            WARN,
            f"{path} is on a network or FUSE file system ({kind}). Voting stops while that is unavailable, "
            "and votes are lost if another machine opens this node's ledger",
            _MOVE_STATE,
        )
    else:
        missing = "" if os.path.isdir(path) else "does not exist yet; "
        yield Finding("state directory", OK, f"{path} ({missing}{kind}, {free_mb} MB free)")


def _left_to(agent_user: str) -> str:
    return f"not checked, because the agent runs as {agent_user}; `polity doctor` checks it for that user"


def check_hook(settings: Settings, running_handlers: Mapping[str, str]) -> Finding:
    """Check that polity-hook is installed. `running_handlers` are Serf's, or empty if it is down."""
    configured = parse_handlers(read_serf_config(settings.rpc_addr).entries("event_handlers"))
    is_used = has_hook({**configured, **running_handlers}, settings.namespace)
    path = hook_path()
    if path is None:
        advice = "reinstall polity, or ignore this if the node runs `polity agent`"
        return Finding("hook", WARN, "polity-hook is not installed", advice, applies=is_used)
    text = f"{path} is installed; the `voter` check shows whether Serf runs it"
    return Finding("hook", OK, text, applies=is_used)


def check_ledger(settings: Settings, node: str, votes: bool, agent_user: str | None) -> Iterator[Finding]:
    """Check that the ledger exists and is intact, and warn if its cluster was created by a rescue."""
    path = ledger_path(settings.state_dir, settings.namespace, node)
    if agent_user and not os.access(path, os.R_OK):
        yield Finding("ledger", OK, _left_to(agent_user))
        return
    if os.path.exists(path) and os.stat(path).st_uid != os.geteuid() and not os.access(path, os.R_OK):
        yield Finding(
            "ledger",
            WARN,
            f"this user may not read {path}",
            "to check it, run `polity doctor` as the file's owner",
        )
        return
    try:
        ledger = Ledger.open_existing(path, node)
        if ledger is None:
            advice = "polity creates it when this node first answers a query" if votes else ""
            yield Finding("ledger", WARN if votes else OK, f"{path} does not exist yet", advice)
            return
        damage = ledger.check()
        cluster = NO_POLITY if damage else ledger.me().polity
        ledger.close()
    except LedgerError as error:
        yield Finding("ledger", FAIL, str(error), error.hint)
        return
    if damage:
        yield Finding(
            "ledger",
            FAIL,
            f"{path} is damaged: {damage[0]}",
            "move the file out of the state directory, and keep it; polity then creates a new ledger",
        )
    else:
        yield Finding("ledger", OK, path)
    for record, report in reports_on(path, cluster):
        yield Finding(
            "rescue",
            WARN,
            f"{report.get('user', 'somebody')} ran `polity voters rescue` on {node} at "
            f"{report.get('when', 'some time')}: any decisions that this node had missed are lost",
            f"see {record}. When no node uses a ledger of the old cluster "
            f"{report.get('old_polity', '(unknown)')} and you have checked all roles, move that file away "
            "to clear this warning",
        )


def check_voter(
    settings: Settings, serf: SerfClient, node: str, *, has_ledger: bool, agent_user: str | None = None
) -> Iterator[Finding]:
    """Check that this node's own voter answers a query, as it would for other nodes.

    `has_ledger` says whether the node has a usable ledger, without which the voter cannot answer.
    """
    program = _voting_program(settings, serf, node)
    timeout_s = _BUSY_TIMEOUT_S if program and has_ledger else ANSWER_S
    answers: list[bytes] = []
    if program == "polity agent":
        answers, took_ms = _ask_agent(settings, serf, node)
    if not answers:
        answers, took_ms = _ask_voter(settings, serf, node, timeout_s)
    if not answers:
        yield _no_answer_finding(settings, node, program, has_ledger, timeout_s)
        return
    if len(answers) > 1:
        text = f"one query to {node} received {len(answers)} answers"
        yield Finding("answers", WARN, text, "if two nodes have this name, rename one of them")
    yield from _check_answer(settings, node, answers[0], took_ms, agent_user)


@waiting_for("this node's `polity agent`")
def _ask_agent(settings: Settings, serf: SerfClient, node: str) -> tuple[list[bytes], float]:
    """Like `_ask_voter`, but through the agent's socket, so that no event handler is started."""
    started = monotonic()
    deadline = Deadline(ANSWER_S)
    agent = find_agent(serf, settings.state_dir, settings.namespace, node)
    with suppress(OSError), closing(AgentLink(agent)) as link:
        question = codec.encode(Fetch(random_bytes(ID_BYTES), b"", 0))
        for number, _, answer in ask_and_listen(link, question, [node], deadline.left_s):
            if number != NOTICE:
                return [answer] if answer else [], (monotonic() - started) * 1000
    return [], 0.0


@waiting_for("this node's voter")
def _ask_voter(
    settings: Settings, serf: SerfClient, node: str, timeout_s: float
) -> tuple[list[bytes], float]:
    """Return the answers to a query to this node, and the milliseconds until the first."""
    relay_factor = min(RELAY_FACTOR, len(serf.members()) - 1)
    started = monotonic()
    question = codec.encode(Fetch(random_bytes(ID_BYTES), b"", 0))
    # Serf sends the answer to this node's advertised address, which behind NAT only other nodes may reach. So
    # they relay it. Serf relays nothing if it knows fewer other nodes than the factor.
    query = serf.query(
        settings.namespace, question, filter_nodes=[node], relay_factor=relay_factor, timeout_s=timeout_s
    )
    deadline = started + timeout_s + 1
    answers: list[bytes] = []
    took_ms = 0.0
    while (left_s := deadline - monotonic()) > 0:
        record = query.next(left_s)
        if record is None or isinstance(record, Done):
            break
        if isinstance(record, Response):
            if not answers:
                took_ms = (monotonic() - started) * 1000
                deadline = monotonic() + _MORE_ANSWERS_S
            answers.append(record.payload)
    return answers, took_ms


def has_handler(settings: Settings, serf: SerfClient) -> bool:
    """Return whether Serf runs an event handler for polity's queries."""
    handlers = serf.stats().get("event_handlers", {})
    return any(event in handlers for event in (f"query:{settings.namespace}", "query:", "*:"))


def _voting_program(settings: Settings, serf: SerfClient, node: str) -> str:
    """Return the program that should answer queries on this node, or "" if there seems to be none."""
    if has_hook(serf.stats().get("event_handlers", {}), settings.namespace):
        return "event handler"
    try:
        AgentLink(find_agent(serf, settings.state_dir, settings.namespace, node)).close()
    except PermissionError:
        return "polity agent"
    except OSError:
        if auto_tag(settings.namespace) in tags_of(serf, node):
            return ""  # the node votes through `polity agent --vote`, so any handler is the user's own
        return "event handler" if has_handler(settings, serf) else ""
    return "polity agent"


def _no_answer_finding(
    settings: Settings, node: str, program: str, has_ledger: bool, waited_s: float
) -> Finding:
    """Return the finding that this node's own voter does not answer, with the probable cause."""
    option = namespace_option(settings.namespace)
    text = f"the {program} of {node} has not answered within {waited_s:.0f} s"
    if not program:
        text = f"no program on {node} answers polity's queries"
        advice = (
            f"run `polity agent --install{option}`, always as the same user, or configure Serf with "
            f"the output of `polity serf-config{option}`. If the node should no longer vote, remove its "
            "voter tag"
        )
    elif not has_ledger:
        advice = "it cannot vote without its ledger: see above"
    elif program == "polity agent":
        advice = f"see {where_agent_logs(settings)}, and restart the agent"
    else:
        advice = state_dir_obstacle(settings, read_serf_config(settings.rpc_addr).uid) or (
            "Serf runs its event handlers one at a time, so look for `Script ... slow` in its log. For "
            "errors of polity-hook, run `journalctl -t polity-hook`, or read the file set in POLITY_HOOK_LOG"
        )
    return Finding("voter", FAIL, text, advice)


def _check_answer(
    settings: Settings, node: str, payload: bytes, took_ms: float, agent_user: str | None
) -> Iterator[Finding]:
    """Check the answer of this node's own voter."""
    try:
        reply = codec.decode_reply(payload)
    except codec.Garbled as error:
        text = f"the answer to a query cannot be read: {error}"
        yield Finding(
            "voter", FAIL, text, "check whether another Serf event handler answers polity's queries"
        )
        return
    if isinstance(reply, Refusal) and reply.reason == ROLLED_BACK:
        yield rollback("voter", [node])
        return
    if not isinstance(reply, Page):
        text = "the answer does not match the query"
        yield Finding(
            "voter", FAIL, text, "check whether another Serf event handler answers polity's queries"
        )
        return
    cluster = "not in a cluster yet" if reply.polity == NO_POLITY else f"in cluster {reply.polity.hex()}"
    text = f"answers in {took_ms:.0f} ms as {reply.voter.hex()}, {cluster}"
    if took_ms > _SLOW_MS:
        advice = "Serf runs its event handlers one at a time: look for a slow one in its log"
        yield Finding("voter", WARN, text, advice)
    else:
        yield Finding("voter", OK, text)
    if not agent_user and _own_voter_id(settings, node) != reply.voter:
        yield Finding(
            "memory",
            WARN,
            f"this node's voter keeps its ledger somewhere other than {settings.state_dir}",
            "if the voter runs as another user, run `polity doctor` as that user, and do not share its "
            "directory. Otherwise give your commands the voter's POLITY_STATE_DIR (--state-dir). `polity "
            "agent` logs the path of its ledger (its record of votes) when it starts: see "
            f"{where_agent_logs(settings)}. If Serf runs polity-hook instead, the path is under "
            "event_handlers in Serf's configuration",
        )


def own_ledger(settings: Settings, node: str) -> Ledger | None:
    """Return this node's ledger, or None if it is missing or unreadable."""
    try:
        return Ledger.open_existing(ledger_path(settings.state_dir, settings.namespace, node), node)
    except LedgerError:
        return None


def former_names(settings: Settings, node: str) -> set[str]:
    """Return the other nodes whose ledgers are on this machine. A renamed node leaves one behind."""
    with suppress(LedgerError):
        if not is_on_network(settings.state_dir):
            return ledgers_in(settings.state_dir, settings.namespace).keys() - {node}
    return set()


def _own_voter_id(settings: Settings, node: str) -> bytes | None:
    ledger = own_ledger(settings, node)
    if ledger is not None:
        with closing(ledger), suppress(LedgerError):
            return ledger.me().voter
    return None
