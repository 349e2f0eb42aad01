"""Copies the roles' logs to this node's voter after it has been added (`consensus/log_copy.py`).

Agents send their logs in large pages, even after they have lost their vote. Hooks are asked
for one role at a time, which works only while they are voters.
"""

from collections.abc import Collection
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus import log_copy
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.voter.log_store import FILE_KIND, LogStore, PendingCopy
from polity_cli.core.wire.log_pages import LOG_PAGE, LOGS_COPIED, LogPage
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

LOG_COPY_S = 4.0
"""How long a leaving node waits for the copies. Docker allows 10 seconds for the whole shutdown."""
_POLL_S = 0.1
_MAX_SOURCES = 8
"""Nearly every voter has nearly every entry, so a large cluster need not ask them all."""
_PAUSE_FACTOR = 3
"""After querying one role, pause this many times as long, so that elections find the hooks idle."""


@waiting_for("the new voters to copy the roles' logs")
def wait_for_log_copies(session: Session, deadline: Deadline) -> list[str]:
    """Give the voters up to LOG_COPY_S to copy the logs, and return those that have not finished.

    Call this after the node has lost its vote, while its agent still runs. Voters that cannot be asked, such
    as hooks, are not awaited. A lost log must not stop a leave, so this raises nothing.
    """
    deadline = deadline.within(LOG_COPY_S)
    copying: set[str] = set()
    with suppress(PolityError):
        voter_list = session.voter_list(deadline=deadline)
        asked = {entry.node for entry in voter_list.goal.voters}.intersection(alive_nodes(session))
        body = {"epoch": voter_list.epoch}
        is_first_round = True
        while asked and deadline.left_s():
            answers = dict(session.ask_agents(asked, LOGS_COPIED, body, deadline.within(ANSWER_S)))
            for node, answer in answers.items():
                if answer.get("is_done") is False:
                    copying.add(node)
                else:
                    copying.discard(node)
                    asked.discard(node)
            if not is_first_round:  # a busy agent may drop a request
                asked &= copying
            is_first_round = False
            if asked and session.stop.wait(min(_POLL_S, deadline.left_s())):
                break
    return sorted(copying)


def own_log_store(session: Session) -> LogStore | None:
    """Return the logs of this node's voter, or None if this user cannot write to its ledger."""
    return LogStore(session.ledger, session.file_of(FILE_KIND)) if session.ledger else None


def copy_logs(session: Session) -> bool:
    """Make any copy that this voter needs, and return whether it did. Raises PolityError and OSError."""
    store = own_log_store(session)
    if store is None or (copy := store.pending()) is None:
        return False
    if not _copy_from_agents(session, store, copy):
        _copy_from_quorum(session, store, copy.voter_list.polity)
        # A former voter may only have been slow, or this agent may not have known its port yet.
        _copy_from_agents(session, store, copy)
    if session.stop.is_set():
        return False
    store.mark_done(copy)
    return True


def _copy_from_agents(session: Session, store: LogStore, copy: PendingCopy) -> bool:
    """Copy from the voters' and former voters' agents, and return whether enough of them have answered."""
    alive = set(alive_nodes(session)) - {session.node}
    nodes = [entry.node for record in copy.lists for entry in record.current.voters]
    # If several voters leave at once, those that were replaced first may be the only ones with a full log.
    nodes += [node.name for node in session.members() if node.is_leaving]
    sources = [node for node in dict.fromkeys(nodes) if node in alive][:_MAX_SOURCES]
    answered = _copy_pages(session, store, copy.voter_list.polity, sources)
    return 2 * len(answered) > len(sources) and any(page.is_complete for page in answered)


def _copy_pages(
    session: Session, store: LogStore, cluster_id: bytes, nodes: Collection[str]
) -> list[LogPage]:
    """Copy all logs of these nodes, and return the last page of each node that has sent all."""
    after = ""
    while nodes and not session.stop.is_set():
        answers = session.ask_agents(
            nodes, LOG_PAGE, {"polity": cluster_id, "after": after}, Deadline(ANSWER_S)
        )
        pages = {node: page for node, body in dict(answers).items() if (page := LogPage.of(body, after))}
        nodes = list(pages)
        # Roles beyond the shortest page are requested again, so that all their versions are merged at once.
        cut = min((max(page.logs) for page in pages.values() if page.more), default=None)
        roles = {role for page in pages.values() for role in page.logs if cut is None or role <= cut}
        logs = {
            role: log_copy.combined(
                [page.logs.get(role, ()) for page in pages.values() if page.is_complete],
                [page.logs.get(role, ()) for page in pages.values() if not page.is_complete],
            )
            for role in roles
        }
        store.save(cluster_id, logs)
        if cut is None:
            return list(pages.values())
        after = cut
    return []


def _copy_from_quorum(session: Session, store: LogStore, cluster_id: bytes) -> None:
    for role, tenure in session.holders().items():
        deadline = Deadline(DEFAULT_TIMEOUT_S)
        log = session.tenures(
            role,
            current=tenure,
            limit=log_copy.COPIED_TERMS,
            fills_gaps=True,
            earliest=True,
            deadline=deadline,
        )
        store.save(cluster_id, {role: log})
        if session.stop.wait(_PAUSE_FACTOR * (DEFAULT_TIMEOUT_S - deadline.left_s())):
            return
