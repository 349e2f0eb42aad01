"""Brings a node back to its cluster if Serf has no address to retry, as on the node of `polity init`.

Serf calls the nodes in its snapshot only once, at its start. If the network is not up then, the node stays
alone: after a clean shutdown the other nodes do not call it either.
"""

import random
from contextlib import suppress

from polity_cli.errors import SerfRequestError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import peers_in_snapshot, read_serf_config

_PEERS = 3
_JOIN_S = 35.0
"""Serf waits 10 s for each node that does not answer."""


def rejoin_if_alone(serf: SerfClient) -> None:
    """Raises SerfError if Serf itself does not answer."""
    me, *others = serf.members()
    if others:
        return
    config = read_serf_config(serf.addr)
    if config.text("rejoin_after_leave") and not config.entries("retry_join"):
        peers = set(peers_in_snapshot(config.text("snapshot_path"))) - {f"{me.addr}:{me.port}"}
        with suppress(SerfRequestError):
            serf.join(random.sample(sorted(peers), min(_PEERS, len(peers))), timeout_s=_JOIN_S)
