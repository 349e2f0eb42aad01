"""Sets the Serf tags that show how far `polity leave` has got. `membership/voter_tags.py` preserves them."""

from polity_cli.core.client.session import Session
from polity_cli.core.operations import own_voter
from polity_cli.core.transport.port import LEAVING
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.transport.spares import auto_tag, cluster_label, leave_time_tag
from polity_cli.errors import BadConfiguration, StillWorking
from polity_cli.serf.tags import MAX_TAG_BYTES, change_tags, excess_bytes, tags_of
from polity_cli.system.clock import time


def announce(session: Session) -> None:
    """Mark the local node as leaving, unless it is already. Raises BadConfiguration, SerfError."""
    tags = tags_of(session.serf, session.node)
    if tags.get(auto_tag(session.namespace)) == LEAVING:
        return
    required = {session.namespace: VOTER_TAG, auto_tag(session.namespace): LEAVING}
    with_time = required | {leave_time_tag(session.namespace): str(int(time()))}
    _change(session, required if excess_bytes({**tags, **with_time}) else with_time)


def keep_announced(session: Session) -> None:
    """Restore the tags if a Serf restart has dropped them. Raise StillWorking if the leave was undone."""
    value = tags_of(session.serf, session.node).get(auto_tag(session.namespace))
    if value is None:
        announce(session)
    elif value != LEAVING:
        raise StillWorking(
            f"{session.node} is no longer leaving, because its polity agent was restarted or the leave "
            "was cancelled",
            hint="run this command again if the node should leave",
        )


def retire(session: Session) -> None:
    """Show that the node has neither work nor a vote, by deleting its voter tag.

    The tag stays until now, so that new nodes find the voters instead of bootstrapping a second cluster.
    """
    _change(session, {session.namespace: "", auto_tag(session.namespace): LEAVING})


def cancel(session: Session) -> None:
    """Let the node take work and vote again. With an unreadable ledger, this needs another voter."""
    namespace = session.namespace
    voter_list = session.records.stored()
    if voter_list is None and own_voter.is_unreadable(session):
        voter_list = session.voter_list()
    label = cluster_label(voter_list)
    _change(session, {namespace: VOTER_TAG, auto_tag(namespace): label, leave_time_tag(namespace): ""})


def _change(session: Session, changes: dict[str, str]) -> None:
    tags = tags_of(session.serf, session.node)
    wanted = {name: value for name, value in {**tags, **changes}.items() if value or name not in changes}
    if excess := excess_bytes(wanted):
        raise BadConfiguration(
            f"cannot change the Serf tags of {session.node}: they would exceed {MAX_TAG_BYTES} bytes",
            hint=f"shorten this node's other tags by {excess} bytes",
        )
    if wanted != tags:
        change_tags(session.serf, changes)
