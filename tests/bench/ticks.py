"""Starts operations at chosen moments between two gossip ticks."""

import random
import time
from collections.abc import Iterator

from polity_cli.devcluster import DevNode
from polity_cli.serf.types import Ack


def moments(rounds: int) -> Iterator[float]:
    """Delays after a gossip tick in seconds, evenly distributed over a tick and in random order.

    The time of an operation mostly depends on when in a tick it starts. With random starts, the median of
    some dozens of measurements would vary by a tenth.
    """
    return iter(random.sample([(at + 0.5) / rounds * 0.2 for at in range(rounds)], rounds))


def wait_for_moment(node: DevNode, after_s: float) -> None:
    """Waits until `after_s` seconds after the node's gossip tick, when other nodes receive its queries."""
    with node.serf() as serf:
        query = serf.query("tick", request_ack=True, timeout_s=5)
        while isinstance(record := query.next(5), Ack) and record.node == node.name:
            pass
        time.sleep(after_s)
