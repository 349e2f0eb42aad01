"""Recognizes the voter list of an automatic bootstrap, which has all tagged nodes until it is trimmed."""

from polity_cli.config.settings import ReconcileSettings
from polity_cli.consensus.electorate import Electorate

SMALL_GROUP = 8
"""Up to this many nodes may all connect to one another."""
AUTOMATIC_SUFFIX = bytes.fromhex("a07001")
"""The suffix of the cluster ID if an election has bootstrapped a cluster with replaceable voters.

Any agent can then trim the first voter list, even if the process that created it has been killed.
"""


def is_automatic(polity: bytes) -> bool:
    """Return whether the cluster with this ID was bootstrapped with `automatic`."""
    return polity.endswith(AUTOMATIC_SUFFIX)


def awaits_trim(electorate: Electorate | None, limits: ReconcileSettings) -> bool:
    """Return whether this is the long first voter list of a large group, or the joint list that trims it."""
    if electorate is None or not limits.tend_every_s or not is_automatic(electorate.polity):
        return False
    is_first = electorate.epoch == 1 or (electorate.epoch == 2 and electorate.is_joint)
    return is_first and electorate.current.n > max(SMALL_GROUP, limits.max_voters)
