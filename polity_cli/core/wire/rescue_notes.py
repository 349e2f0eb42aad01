"""Encodes a node's notes about rescues (`consensus/group_rescue.py`), for its file and for other agents."""

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.group_rescue import AnnouncedRescue, RescueNotes
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES
from polity_cli.core.wire.fields import array, sized, text, whole

RESCUE = "rescue"
"""The topic of the question (`transport/questions.py`). Hooks do not answer it."""
_MAX_RULE_VALUE = 1_000_000


def decode_notes(value: object) -> RescueNotes:
    """Validate notes, which msgpack has packed as nested arrays. Raises Garbled."""
    attempt, by, rescues = array(value, 3)
    return RescueNotes(
        sized(attempt, 0, ID_BYTES),
        text(by, 0, MAX_NODE_BYTES),
        tuple(map(decode_rescue, array(rescues))),
    )


def decode_rescue(value: object) -> AnnouncedRescue:
    """Validate a rescue. Raises Garbled."""
    cluster_id, predecessors, rescuer, rule, is_stand_in = array(value, 5)
    return AnnouncedRescue(
        sized(cluster_id, ID_BYTES),
        tuple(sized(each, ID_BYTES) for each in array(predecessors)),
        decode_node(rescuer),
        None if rule is None else QuorumRule(*(whole(each, _MAX_RULE_VALUE) for each in array(rule, 2))),
        is_stand_in is True,
    )


def decode_node(value: object) -> str:
    return text(value, 1, MAX_NODE_BYTES)
