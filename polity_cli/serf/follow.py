"""Follows the events of a Serf agent, and reconnects when the agent was restarted.

Events that occur while there is no connection are lost, as are events beyond the agent's own buffer of 512.
So the caller must also read the state that matters from time to time. For that purpose `follow` yields None
during silence.
"""

from collections.abc import Callable, Generator, Iterable
from typing import NamedTuple

from polity_cli.errors import SerfError, SerfProtocolError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event, StreamOverflow


class Change(NamedTuple):
    """The connection was made or lost, or events were missed.

    If `connected` is false, `error` is the reason, and the next attempt follows in `retry_s` seconds. If it
    is true, `error` is the StreamOverflow after missed events, or None.
    """

    connected: bool
    error: SerfError | None
    retry_s: float


def follow(
    connect: Callable[[], SerfClient],
    events: str | Iterable[str] = "*",
    *,
    wait: Callable[[float], bool],
    draw: Callable[[], float],
    on_change: Callable[[Change], None] = lambda change: None,
    first_retry_s: float = 0.1,
    longest_retry_s: float = 5.0,
    tick_s: float = 0.25,
) -> Generator[tuple[SerfClient, Event | None], None, None]:
    """Yield each event with the client that received it, and None after each `tick_s` of silence.

    The client's `respond` answers a QueryEvent.

    `wait` is a function like `threading.Event().wait`: it waits for some seconds and returns whether to stop.
    The generator then ends, after `tick_s` at most.

    After a lost connection, a time-out or an answer that is not Serf's, `on_change` is called and the
    connection is retried: after `first_retry_s`, twice that, and so on up to `longest_retry_s`. `draw`
    returns a random number from 0 to 1, which shortens each pause by up to a half. SerfAuthError, BadInput,
    and SerfRequestError for a bad event filter are raised. If the caller uses the client between two events,
    it must be ready for SerfUnreachable, and can then simply go on.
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
                    failures = 0  # Not before: an agent that ends after each connection needs growing pauses.
                    yield client, event
        except (SerfUnreachable, SerfTimeout, SerfProtocolError) as error:
            retry_s = min(longest_retry_s, first_retry_s * 2 ** min(failures, 30)) * (1.0 - draw() / 2)
            failures += 1
            on_change(Change(False, error, retry_s))
            if wait(retry_s):
                return
