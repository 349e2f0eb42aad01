"""Follows the events of a Serf agent, and reconnects when the agent restarts.

Events that occur while there is no connection are lost, as are events beyond the agent's own buffer of 512.
So the caller must also read the state that it needs from time to time. To allow that, `follow` yields None
while no event arrives.
"""

import random
from collections.abc import Callable, Generator, Iterable
from typing import NamedTuple

from polity_cli.errors import SerfError, SerfProtocolError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event, StreamOverflow
from polity_cli.system.clock import backoff_s


class Change(NamedTuple):
    """The connection was made or lost, or events were missed.

    If `connected` is false, `error` is the reason, and the next attempt follows in `retry_s` seconds. If
    `connected` is true, `error` is a StreamOverflow after missed events, and otherwise None.
    """

    connected: bool
    error: SerfError | None
    retry_s: float


def follow(
    connect: Callable[[], SerfClient],
    events: str | Iterable[str] = "*",
    *,
    wait: Callable[[float], bool],
    draw: Callable[[], float] = random.random,
    on_change: Callable[[Change], None] = lambda change: None,
    first_retry_s: float = 0.1,
    longest_retry_s: float = 5.0,
    tick_s: float = 0.25,
) -> Generator[tuple[SerfClient, Event | None], None, None]:
    """Yield each event with the client that received it, and None after each `tick_s` of silence.

    Use the client's `respond` to answer a QueryEvent. Calls on the client may raise SerfUnreachable; the
    caller can ignore that error and keep iterating.

    `wait` is a function like `threading.Event().wait`: it sleeps for the given seconds and returns whether to
    stop. The generator then finishes within `tick_s`.

    After a lost connection, a time-out or an answer that is not Serf's, `follow` calls `on_change` and
    reconnects. The delay starts at `first_retry_s` and doubles up to `longest_retry_s`. `draw` supplies the
    jitter: a random number from 0 to 1, which shortens each delay by up to half. SerfAuthError and BadInput
    are raised to the caller, as is the SerfRequestError for a bad event filter.
    """
    filters = [events] if isinstance(events, str) else list(events)
    failures = 0
    while not wait(0.0):
        try:
            with connect() as client:
                stream = client.stream(filters)
                on_change(Change(True, None, 0.0))
                while not wait(0.0):
                    try:
                        event = stream.next(tick_s)
                    except StreamOverflow as gap:
                        on_change(Change(True, gap, 0.0))
                        continue
                    # Not reset on connecting: keep backing off from an agent that crashes right afterwards.
                    failures = 0
                    yield client, event
        except (SerfUnreachable, SerfTimeout, SerfProtocolError) as error:
            failures += 1
            retry_s = backoff_s(failures, first_retry_s, longest_retry_s) * (1.0 - draw() / 2)
            on_change(Change(False, error, retry_s))
            if wait(retry_s):
                return
