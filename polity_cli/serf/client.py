"""A client for the RPC of a HashiCorp Serf agent, with a typed method for each of its 20 commands.

The commands are described in Serf's docs/agent/rpc. The methods check the types of their arguments, because
Serf ignores a misspelt key, and closes the connection after a value of a wrong type. Whether a value makes
sense is for the agent to say; its error text is raised. `connection.py` explains how answers find their
callers.
"""

from collections.abc import Iterable, Sequence
from time import monotonic
from typing import Any, TypeVar

from polity_cli.errors import BadInput, SerfError, SerfTimeout, SerfUnreachable
from polity_cli.serf import types
from polity_cli.serf.codec import (
    UINT64_MAX,
    check_bool,
    check_bytes,
    check_int,
    check_text,
    check_text_map,
    check_texts,
)
from polity_cli.serf.connection import Connection, parse_address
from polity_cli.serf.streams import Stream, parse_nothing, refusal
from polity_cli.serf.types import Coordinate, Event, KeyAnswer, Member, QueryRecord, SerfKeyError

S = TypeVar("S", bound=Stream[Any])

DEFAULT_ADDR = "127.0.0.1:7373"
DEFAULT_BUFFER_RECORDS = 4096

_MAX_DEFAULT_QUERY_S = 30.0
"""Serf's own limit for a query is 3.2 s for each decimal digit of the number of nodes."""


class SerfClient:
    """A connection to the Serf agent at `addr`, which `connect` or a `with` block opens. Thread-safe.

    The address is HOST:PORT, with IPv6 in brackets.

    All methods raise these errors:

    - SerfUnreachable: the agent or the connection is gone.
    - SerfTimeout: there was no answer within `timeout_s`. The agent may still carry out the request.
    - SerfAuthError: the agent requires a token, or another one.
    - SerfRequestError: the agent refused the request, in its own words.
    - SerfProtocolError: the answer was not Serf's RPC.
    - BadInput: an argument has a wrong type. Nothing was sent.
    """

    def __init__(
        self,
        addr: str = DEFAULT_ADDR,
        *,
        auth_key: str | None = None,
        connect_timeout_s: float = 5.0,
        timeout_s: float = 10.0,
        buffer_records: int = DEFAULT_BUFFER_RECORDS,
    ) -> None:
        parse_address(addr)
        self.addr = addr
        self._auth_key = None if auth_key is None else check_text("auth_key", auth_key)
        self._connect_timeout_s = connect_timeout_s
        self._timeout_s = timeout_s
        self._buffer_records = buffer_records
        self._conn: Connection | None = None

    @classmethod
    def connect(
        cls,
        addr: str = DEFAULT_ADDR,
        *,
        auth_key: str | None = None,
        connect_timeout_s: float = 5.0,
        timeout_s: float = 10.0,
        buffer_records: int = DEFAULT_BUFFER_RECORDS,
    ) -> "SerfClient":
        """Connect within `connect_timeout_s`, handshake and token included, and return the client.

        `timeout_s` limits each later call, and `buffer_records` the unread records of a stream. The system
        may take longer to look up a host name.
        """
        client = cls(
            addr,
            auth_key=auth_key,
            connect_timeout_s=connect_timeout_s,
            timeout_s=timeout_s,
            buffer_records=buffer_records,
        )
        return client.__enter__()

    def __enter__(self) -> "SerfClient":
        if self._conn is None:
            deadline = monotonic() + self._connect_timeout_s
            self._conn = Connection(
                self.addr,
                connect_timeout_s=self._connect_timeout_s,
                timeout_s=self._timeout_s,
                buffer_records=self._buffer_records,
            )
            steps: list[tuple[str, dict[str, object]]] = [("handshake", {"Version": 1})]
            if self._auth_key is not None:
                steps.append(("auth", {"AuthKey": self._auth_key}))
            try:
                for command, request in steps:
                    self._conn.call(
                        command, request, parse_nothing, timeout_s=max(0.0, deadline - monotonic())
                    )
            except SerfTimeout:
                self.close()
                # Name the caller's limit, not the part of it that was left for this step.
                raise self._conn.timed_out(command, self._connect_timeout_s) from None
            except BaseException:
                self.close()
                raise
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """End the connection with its calls and streams. Never waits."""
        if self._conn is not None:
            self._conn.close()

    @property
    def closed(self) -> bool:
        """True if there is no connection."""
        return self._conn is None or self._conn.closed

    def handshake(self, version: int = 1) -> None:
        """Set the protocol version. `connect` does this, and Serf refuses a second handshake."""
        self._tell("handshake", {"Version": check_int("version", version, -(2**31), 2**31 - 1)})

    def auth(self, auth_key: str) -> None:
        """Authenticate with the agent's token, as `connect` does with an `auth_key`.

        An agent that has no token refuses any.
        """
        self._tell("auth", {"AuthKey": check_text("auth_key", auth_key)})

    def event(self, name: str, payload: bytes = b"", coalesce: bool = False) -> None:
        """Send a user event to the whole cluster. Serf's limit is 512 bytes after encoding."""
        request = {
            "Name": check_text("name", name),
            "Payload": check_bytes("payload", payload),
            "Coalesce": check_bool("coalesce", coalesce),
        }
        self._tell("event", request)

    def force_leave(self, node: str, prune: bool = False) -> None:
        """Mark a failed node as left, or with `prune` remove it from the list of members.

        An unknown name is no error.
        """
        self._tell("force-leave", {"Node": check_text("node", node), "Prune": check_bool("prune", prune)})

    def join(self, addresses: Iterable[str], replay: bool = False, *, timeout_s: float | None = None) -> int:
        """Join the cluster by these gossip addresses, and return how many nodes were reached.

        Raises SerfRequestError if all fail; an empty list is no error. With `replay`, the agent also delivers
        earlier user events. Serf may wait 10 s for each node that does not answer, so set `timeout_s` for
        several addresses.
        """
        request = {"Existing": check_texts("addresses", addresses), "Replay": check_bool("replay", replay)}
        return self._connection("join").call("join", request, types.parse_joined, timeout_s=timeout_s)

    def members(self) -> tuple[Member, ...]:
        """Return all nodes that the agent knows, including those that have failed or left."""
        return self._connection("members").call("members", None, types.parse_members)

    def members_filtered(
        self, *, name: str | None = None, status: str | None = None, tags: dict[str, str] | None = None
    ) -> tuple[Member, ...]:
        """Return the members that match all of these Go regular expressions.

        Serf adds `^` and `$` without a group, so write `(a|b)` for alternatives. After an expression that it
        cannot compile, Serf closes the connection, which raises SerfUnreachable.
        """
        request: dict[str, object] = {"Tags": check_text_map("tags", tags)}
        if name is not None:
            request["Name"] = check_text("name", name)
        if status is not None:
            request["Status"] = check_text("status", status)
        return self._connection("members-filtered").call("members-filtered", request, types.parse_members)

    def tags(self, set_: dict[str, str] | None = None, delete: Iterable[str] = ()) -> None:
        """Change the agent's own tags, which fit in 512 bytes. A tag that is both set and deleted is set."""
        self._tell(
            "tags", {"Tags": check_text_map("set_", set_), "DeleteTags": check_texts("delete", delete)}
        )

    def stream(self, events: str | Iterable[str] = "*") -> Stream[Event]:
        """Stream new events: all, or only some, such as `member-join`, `user:NAME` and `query:NAME`."""
        filters = events if isinstance(events, str) else ",".join(check_texts("events", events))
        return self._connection("stream").open("stream", {"Type": filters}, types.parse_event, None)

    def monitor(self, log_level: str = "INFO") -> Stream[str]:
        """Stream the agent's log, with recent lines first. A connection can have one such stream."""
        request = {"LogLevel": check_text("log_level", log_level)}
        return self._connection("monitor").open("monitor", request, types.parse_log, None)

    def stop(self, stream: Stream[Any]) -> None:
        """The same as `stream.stop()`."""
        stream.stop()

    def leave(self, *, timeout_s: float | None = None) -> None:
        """Make the agent leave its cluster and exit, which ends the connection."""
        self._tell("leave", None, timeout_s)

    def query(
        self,
        name: str,
        payload: bytes = b"",
        *,
        filter_nodes: Iterable[str] = (),
        filter_tags: dict[str, str] | None = None,
        request_ack: bool = False,
        relay_factor: int = 0,
        timeout_s: float | None = None,
    ) -> Stream[QueryRecord]:
        """Send a query to the cluster, and stream its Ack and Response records, then Done at its deadline.

        `timeout_s` is the deadline for answers (None: Serf's default). `filter_tags` are Go regular
        expressions that may match any part of a tag. With `relay_factor` (0 to 255), each answer also travels
        through that many other nodes.
        """
        request = {
            "FilterNodes": check_texts("filter_nodes", filter_nodes),
            "FilterTags": check_text_map("filter_tags", filter_tags),
            "RequestAck": check_bool("request_ack", request_ack),
            "RelayFactor": check_int("relay_factor", relay_factor, 0, 255),
            "Timeout": _nanoseconds(timeout_s),
            "Name": check_text("name", name),
            "Payload": check_bytes("payload", payload),
        }
        silence_s = self._timeout_s + (_MAX_DEFAULT_QUERY_S if timeout_s is None else timeout_s)
        return self._connection("query").open("query", request, types.parse_query_record, silence_s)

    def respond(self, query_id: int, payload: bytes) -> None:
        """Answer the QueryEvent with this `id`: once, before its deadline, on the same connection."""
        request = {
            "ID": check_int("query_id", query_id, 0, UINT64_MAX),
            "Payload": check_bytes("payload", payload),
        }
        self._tell("respond", request)

    def install_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Add an encryption key (16, 24 or 32 bytes as base64) on all nodes.

        All four methods for keys raise SerfKeyError unless all nodes have succeeded.
        """
        return self._keys("install-key", {"Key": check_text("key", key)}, timeout_s)

    def use_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Make all nodes encrypt with this key, which they must have already."""
        return self._keys("use-key", {"Key": check_text("key", key)}, timeout_s)

    def remove_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Remove a key from all nodes. They refuse to remove the one that they encrypt with."""
        return self._keys("remove-key", {"Key": check_text("key", key)}, timeout_s)

    def list_keys(self, *, timeout_s: float | None = None) -> KeyAnswer:
        """Return the keys, and how many nodes have each."""
        return self._keys("list-keys", None, timeout_s)

    def stats(self, *, timeout_s: float | None = None) -> dict[str, dict[str, str]]:
        """Return the agent's statistics by section. All values are text."""
        return self._connection("stats").call("stats", None, types.parse_stats, timeout_s=timeout_s)

    def get_coordinate(self, node: str) -> Coordinate | None:
        """Return the node's network coordinate, or None if the agent has none for it."""
        request = {"Node": check_text("node", node)}
        return self._connection("get-coordinate").call("get-coordinate", request, types.parse_coordinate)

    def fileno(self) -> int:
        """The descriptor of the connection's socket, for poll(2)."""
        return self._connection("poll").fileno()

    def wait_any(self, streams: Sequence[S], timeout_s: float | None) -> S | None:
        """Return the first stream on which `next` would not wait, or None after `timeout_s`."""
        return self._connection("any of several streams").wait_any(streams, timeout_s)

    def _connection(self, command: str) -> Connection:
        if self._conn is None:
            raise SerfUnreachable(
                f"not connected to {self.addr} (asked for: {command})",
                hint="use SerfClient.connect(...) or `with SerfClient(...)`",
            )
        return self._conn

    def _tell(self, command: str, request: object, timeout_s: float | None = None) -> None:
        self._connection(command).call(command, request, parse_nothing, timeout_s=timeout_s)

    def _keys(self, command: str, request: object, timeout_s: float | None) -> KeyAnswer:
        conn = self._connection(command)
        return conn.call(command, request, types.parse_keys, timeout_s=timeout_s, refused=_key_error)


def _key_error(text: str, body: object) -> SerfError:
    if body is None:
        return refusal(text)
    answer = types.parse_keys(body)
    words = "; ".join(f"{node}: {message}" for node, message in sorted(answer.messages.items()))
    return SerfKeyError(text, answer=answer, hint=words)


def _nanoseconds(timeout_s: float | None) -> int:
    if timeout_s is None:
        return 0
    # NaN fails this comparison. Serf would close the connection after a float, or an int above 2^63.
    if isinstance(timeout_s, bool) or not isinstance(timeout_s, int | float) or not 0 < timeout_s <= 3600:
        raise BadInput(f"timeout_s must be a number of seconds above 0 and up to 3600, not {timeout_s!r}")
    return max(1, round(timeout_s * 1e9))
