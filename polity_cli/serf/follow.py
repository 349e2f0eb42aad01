"""Follows the events of a Serf agent, and reconnects when the agent restarts.

Events that occur while there is no connection are lost, as are events beyond the agent's own buffer of 512.
So the caller must also read the state that it needs from time to time. To allow that, `follow` yields None
while no event arrives.
"""

from collections.abc import Callable, Generator, Iterable
from typing import NamedTuple

from polity_cli.errors import SerfError, SerfProtocolError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event, StreamOverflow
from polity_cli.system.clock import backoff_s, uniform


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
    draw: Callable[[], float] = lambda: uniform(0, 1),
    on_change: Callable[[Change], None] = lambda change: None,
    first_retry_s: float = 0.1,
    longest_retry_s: float = 5.0,
    tick_s: float = 0.25,
) -> Generator[tuple[SerfClient, Event | None]]:
    """Follow a Serf agent's events, and reconnect whenever the connection fails.

    Use the yielded client's `respond` method to answer a `QueryEvent`. Calls on that client may raise
    `SerfUnreachable`, which you can ignore and keep iterating.

    Args:
        connect: A function that returns a new client.
        events: Event filters, as for `SerfClient.stream`.
        wait: A function like `threading.Event().wait`, which sleeps for the given number of seconds and
            returns whether to stop. The generator then finishes within `tick_s`.
        draw: Returns a random number from 0 to 1, which shortens each retry delay by up to half.
        on_change: Called when the connection is made or lost, and when events were missed. A timeout or an
            invalid reply counts as a lost connection.
        first_retry_s: The first delay before reconnecting. It doubles after each failure.
        longest_retry_s: The maximum delay before reconnecting.
        tick_s: How long to wait for an event before yielding None instead.

    Yields:
        The current client, and an event or None.

    Raises:
        SerfAuthError: The RPC token is missing or wrong.
        SerfRequestError: An event filter is invalid.
        BadInput: An argument has the wrong type.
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
