"""Defines the messages that every node should receive, and how a node without an agent asks for them.

Agents pass announcements to each other directly (`exchange/announcements.py`). They cannot see a watcher on
a node without an agent, but they do see the Serf queries with which it polls. After such a query, they also
send their announcements as Serf events for a while. This works for watchers of every version.
"""

from contextlib import suppress

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.rollback import SERIAL_ENTRY_BYTES
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.wire import codec

type Announcement = m.Announce | m.Read
"""A decision about a role (`Announce`), or a new voter list (the `Read` from `epoch_notice`)."""

HAS_AGENT = b"has agent".ljust(SERIAL_ENTRY_BYTES)
"""Marks a query whose sender has an agent, and so needs no Serf events.

It is sent among the ledger serial numbers at the end of the query (`consensus/rollback.py`).
"""
EVENTS_WANTED_S = 50.0
"""How long agents keep sending Serf events after a watcher's poll.

A watcher polls every 15 seconds by default, so this allows for two lost queries.
"""
_NO_ATTEMPT = bytes(ID_BYTES)


def epoch_notice(cluster_id: bytes, epoch: int) -> m.Read:
    """Return the announcement that the cluster with the ID `cluster_id` has a new version of its voter list.

    It is encoded as a `Read` with an attempt ID of zero, which has no side effects in any version.
    """
    return m.Read(_NO_ATTEMPT, cluster_id, epoch, VOTER_LIST)


def is_epoch_notice(data: bytes) -> bool:
    return codec.is_kind(data, m.Read) and codec.with_attempt(data, _NO_ATTEMPT) == data


def decode_announcement(data: bytes) -> Announcement | None:
    """Return the announcement in `data`, or None if it is anything else."""
    with suppress(codec.Garbled):
        message = codec.decode_message(data)
        if isinstance(message, m.Announce) or (isinstance(message, m.Read) and is_epoch_notice(data)):
            return message
    return None


def asks_for_events(query: bytes) -> bool:
    """Return whether a Serf query may be the poll of a watcher that has no agent."""
    is_poll = any(codec.is_kind(query, kind) for kind in (m.Read, m.ListRegisters, m.ListRoles))
    return is_poll and HAS_AGENT not in query
