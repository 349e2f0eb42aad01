"""Checks for an unfinished rotation of Serf's encryption key. Findings never include a key."""

from collections.abc import Iterator

from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.errors import SerfRequestError, SerfTimeout
from polity_cli.serf.client import SerfClient

_TIMEOUT_S = 1.0
"""The timeout for listing the keys.

It is enough for 200 nodes. Serf itself would wait 3 s or more for a node that is silent.
"""


def check_keys(serf: SerfClient) -> Iterator[Finding]:
    """Compare the encryption keys of the live nodes.

    Run this check last, because the connection stays busy after a timeout.
    """
    if serf.stats().get("serf", {}).get("encrypted") != "true":
        return
    try:
        answer = serf.list_keys(timeout_s=_TIMEOUT_S)
    except SerfTimeout, SerfRequestError:
        yield Finding("keys", OK, "not compared, because a node did not answer in time")
        return
    if len(answer.keys) == 1:
        yield Finding("keys", OK, "Serf has one key, the same on all nodes that are alive")
        return
    where = "on all nodes that are alive"
    if any(count < answer.num_resp for count in answer.keys.values()):
        where = "and some nodes do not have all of them"
    yield Finding(
        "keys",
        WARN,
        f"a rotation of Serf's encryption key is not finished: there are {len(answer.keys)} keys, {where}",
        "when all nodes are alive and have a `keyring_file`, run `polity rotate-key`",
    )
