"""Recognizes the voter list of an automatic bootstrap, which has all tagged nodes until it is trimmed."""

from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.voter_list import VoterList

SMALL_GROUP = 8
"""Up to this many nodes may all connect to one another."""
AUTOMATIC_SUFFIX = bytes.fromhex("a07001")
"""The suffix of the cluster ID if an election has bootstrapped a cluster with replaceable voters.

Any agent can then trim the first voter list, even if the process that created it has been killed.
"""


def is_automatic(cluster_id: bytes) -> bool:
    """Return whether the cluster with this ID was bootstrapped with `automatic`."""
    return cluster_id.endswith(AUTOMATIC_SUFFIX)


def awaits_trim(voter_list: VoterList | None, limits: ReconcileSettings) -> bool:
    """Return whether this is the long first voter list of a large group, or the joint list that trims it."""
    if voter_list is None or not limits.tend_every_s or not is_automatic(voter_list.polity):
        return False
    is_first = voter_list.epoch == 1 or (voter_list.epoch == 2 and voter_list.is_joint)
    return is_first and voter_list.current.n > max(SMALL_GROUP, limits.max_voters)
