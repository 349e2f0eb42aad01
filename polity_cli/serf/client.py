"""A client for the RPC of a HashiCorp Serf agent, with a typed method for each of its 20 commands.

Serf's docs/agent/rpc describes the commands. The methods check the types of their arguments, because Serf
ignores a misspelt key and closes the connection after a value of the wrong type. The agent decides whether a
value makes sense, and its error text is raised as an exception. `connection.py` explains how answers are
matched to callers.
"""

from collections.abc import Callable, Iterable, Sequence
from time import monotonic
from typing import Any, Self, TypeVar

from polity_cli.errors import (
    BadInput,
    SerfAuthError,
    SerfError,
    SerfRequestError,
    SerfTimeout,
    SerfUnreachable,
)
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
from polity_cli.serf.connection import Connection, parse_address, parse_nothing, refusal
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Coordinate, Event, KeyAnswer, Member, QueryRecord, SerfKeyError

T = TypeVar("T")
S = TypeVar("S", bound=Stream[Any])

DEFAULT_ADDR = "127.0.0.1:7373"
DEFAULT_BUFFER_RECORDS = 4096

_MAX_DEFAULT_QUERY_S = 30.0
"""Serf's default time-out for a query is 3.2 s for each decimal digit of the number of nodes."""


class SerfClient:
    """A connection to the Serf agent at `addr`, which `connect` or a `with` block opens. Thread-safe.

    The address is HOST:PORT, with IPv6 in brackets. With a `serf_user`, a name or an ID, a local program
    gets `auth_key` only if it runs as that user, as root or as this user. `listener.py` has the default.

    All methods raise these errors:

    - SerfUnreachable: the agent or the connection is gone. As SerfUntrusted: another user listens there.
    - SerfTimeout: there was no answer within `timeout_s`. The agent may still carry out the request.
    - SerfAuthError: the agent requires a token, or a different token.
    - SerfRequestError: the agent refused the request. The message is the agent's own.
    - SerfProtocolError: the answer was not Serf's RPC.
    - BadInput: an argument has a wrong type. Nothing was sent.

    The connection stays usable, except after SerfUnreachable, wrong framing, "Unsupported command", or a
    time-out in the middle of sending. A client does not reconnect. It reads only while a thread waits for an
    answer or a record; that thread reads for all calls and streams.
    """

    def __init__(
        self,
        addr: str = DEFAULT_ADDR,
        *,
        auth_key: str | None = None,
        serf_user: str | None = None,
        connect_timeout_s: float = 5.0,
        timeout_s: float = 10.0,
        buffer_records: int = DEFAULT_BUFFER_RECORDS,
    ) -> None:
        parse_address(addr)
        self.addr = addr
        self.serf_user = None if serf_user is None else check_text("serf_user", serf_user)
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
        serf_user: str | None = None,
        connect_timeout_s: float = 5.0,
        timeout_s: float = 10.0,
        buffer_records: int = DEFAULT_BUFFER_RECORDS,
    ) -> Self:
        """Connect, handshake and authenticate within `connect_timeout_s`, and return the client.

        Resolving a host name may take longer, and each answer gets half of that time at least. `timeout_s`
        limits each later call, and `buffer_records` limits the unread records of each stream.
        """
        client = cls(
            addr,
            auth_key=auth_key,
            serf_user=serf_user,
            connect_timeout_s=connect_timeout_s,
            timeout_s=timeout_s,
            buffer_records=buffer_records,
        )
        return client.__enter__()

    def __enter__(self) -> Self:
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
                    if command == "auth":
                        self._conn.check_peer(self.serf_user)
                    # On a busy machine this process may have spent the time waiting for a processor.
                    left_s = max(self._connect_timeout_s / 2, deadline - monotonic())
                    self._conn.call(command, request, parse_nothing, timeout_s=left_s)
            except SerfTimeout:
                self.close()
                # Report the caller's whole time-out, not the remainder that this step had.
                raise self._conn.timed_out(command, self._connect_timeout_s) from None
            except BaseException:
                self.close()
                raise
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection and all its calls and streams. Never blocks."""
        if self._conn is not None:
            self._conn.close()

    @property
    def auth_key(self) -> str | None:
        """The key that this client was made with, for further connections to the same agent."""
        return self._auth_key

    @property
    def closed(self) -> bool:
        """True if there is no connection."""
        return self._conn is None or self._conn.closed

    def handshake(self, version: int = 1) -> None:
        """Set the protocol version. `connect` does this, and Serf refuses a second handshake."""
        self._execute("handshake", {"Version": check_int("version", version, -(2**31), 2**31 - 1)})

    def auth(self, auth_key: str) -> None:
        """Authenticate with the agent's token, as `connect` does with an `auth_key`.

        An agent that has no token refuses every token.
        """
        request = {"AuthKey": check_text("auth_key", auth_key)}
        self._connection("auth").check_peer(self.serf_user)
        self._execute("auth", request)

    def event(self, name: str, payload: bytes = b"", coalesce: bool = False) -> None:
        """Send a user event to the whole cluster. Serf's limit is 512 bytes after encoding."""
        request = {
            "Name": check_text("name", name),
            "Payload": check_bytes("payload", payload),
            "Coalesce": check_bool("coalesce", coalesce),
        }
        self._execute("event", request)

    def force_leave(self, node: str, prune: bool = False) -> None:
        """Mark a failed node as left, or with `prune` remove it from the list of members.

        An unknown name is no error.
        """
        self._execute("force-leave", {"Node": check_text("node", node), "Prune": check_bool("prune", prune)})

    def set_timeout(self, timeout_s: float) -> None:
        """Change the time limit of later calls."""
        self._timeout_s = timeout_s
        if self._conn is not None:
            self._conn.timeout_s = timeout_s

    def join(self, addresses: Iterable[str], replay: bool = False, *, timeout_s: float | None = None) -> int:
        """Join the cluster by these gossip addresses, and return how many nodes were reached.

        Raises SerfRequestError if no address can be reached; an empty list is no error. With `replay`, the
        agent also delivers earlier user events. Serf may wait 10 s for each node that does not answer, so set
        `timeout_s` for several addresses.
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
        self._execute(
            "tags", {"Tags": check_text_map("set_", set_), "DeleteTags": check_texts("delete", delete)}
        )

    def stream(self, events: str | Iterable[str] = "*") -> Stream[Event]:
        """Stream new events: all, or only some, such as `member-join`, `user:NAME` and `query:NAME`.

        Stopping this stream while the agent delivers an event can crash the agent, which then writes to a
        closed channel. Slow event handlers make that likely. Queries and monitors are safe to stop.
        """
        filters = events if isinstance(events, str) else ",".join(check_texts("events", events))
        return self._open("stream", {"Type": filters}, types.parse_event)

    def monitor(self, log_level: str = "INFO") -> Stream[str]:
        """Stream the agent's log, with recent lines first. A connection can have only one log stream."""
        request = {"LogLevel": check_text("log_level", log_level)}
        return self._open("monitor", request, types.parse_log)

    def stop(self, stream: Stream[Any]) -> None:
        """Stop the stream, like `stream.stop()`."""
        stream.stop()

    def leave(self, *, timeout_s: float | None = None) -> None:
        """Make the agent leave its cluster and exit, which closes the connection."""
        self._execute("leave", None, timeout_s)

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

        `timeout_s` is the deadline for answers (None: 3.2 s for each digit of the number of nodes).
        `filter_tags` are Go regular expressions that may match any part of a tag. With `relay_factor` (0 to
        255), each answer also travels through that many other nodes.
        """
        request = {
            "FilterNodes": check_texts("filter_nodes", filter_nodes),
            "FilterTags": check_text_map("filter_tags", filter_tags),
            "RequestAck": check_bool("request_ack", request_ack),
            "RelayFactor": check_int("relay_factor", relay_factor, 0, 255),
            "Timeout": _nanoseconds(timeout_s),
            "Name": check_text("name", name),
            # Serf allows its ping only with nil, which it tells from empty bytes since 0.10.2.
            "Payload": check_bytes("payload", payload) or None,
        }
        silence_s = self._timeout_s + (_MAX_DEFAULT_QUERY_S if timeout_s is None else timeout_s)
        return self._open("query", request, types.parse_query_record, silence_s)

    def respond(self, query_id: int, payload: bytes) -> None:
        """Answer the QueryEvent with this `id`: once, before its deadline, on the same connection."""
        request = {
            "ID": check_int("query_id", query_id, 0, UINT64_MAX),
            "Payload": check_bytes("payload", payload),
        }
        self._execute("respond", request)

    def install_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Add an encryption key (16, 24 or 32 bytes as base64) on all nodes.

        All four key methods raise SerfKeyError unless all nodes have succeeded.
        """
        return self._keys("install-key", {"Key": check_text("key", key)}, timeout_s)

    def use_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Make all nodes encrypt with this key, which must already be installed."""
        return self._keys("use-key", {"Key": check_text("key", key)}, timeout_s)

    def remove_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Remove a key from all nodes. A node refuses to remove the key that it encrypts with."""
        return self._keys("remove-key", {"Key": check_text("key", key)}, timeout_s)

    def list_keys(self, *, timeout_s: float | None = None) -> KeyAnswer:
        """Return the keys, and how many nodes have each."""
        return self._keys("list-keys", None, timeout_s)

    def stats(self, *, timeout_s: float | None = None) -> dict[str, dict[str, str]]:
        """Return the agent's statistics by section. All values are strings."""
        return self._connection("stats").call("stats", None, types.parse_stats, timeout_s=timeout_s)

    def get_coordinate(self, node: str) -> Coordinate | None:
        """Return the node's network coordinate, or None if the agent has no coordinate for it."""
        request = {"Node": check_text("node", node)}
        return self._connection("get-coordinate").call("get-coordinate", request, types.parse_coordinate)

    def fileno(self) -> int:
        """Return the descriptor of the connection's socket, for poll(2)."""
        return self._connection("poll").fileno()

    def wait_any(self, streams: Sequence[S], timeout_s: float | None) -> S | None:
        """Return the first stream on which `next` would not wait, or None after `timeout_s`."""
        conn = self._connection("any of several streams")
        if any(stream.conn is not conn for stream in streams):
            raise BadInput("wait_any takes streams of this client only")
        deadline = None if timeout_s is None else monotonic() + timeout_s
        conn.read_until(lambda: any(stream.ready() for stream in streams), deadline)
        with conn.lock:
            return next((stream for stream in streams if stream.ready() or conn.closed), None)

    def _connection(self, command: str) -> Connection:
        if self._conn is None:
            raise SerfUnreachable(
                f"not connected to {self.addr} (asked for: {command})",
                hint="use SerfClient.connect(...) or `with SerfClient(...)`",
            )
        return self._conn

    def _execute(self, command: str, request: object, timeout_s: float | None = None) -> None:
        self._connection(command).call(command, request, parse_nothing, timeout_s=timeout_s)

    def _open(
        self,
        command: str,
        request: object,
        parse: Callable[[object], T | None],
        silence_s: float | None = None,
    ) -> Stream[T]:
        """Open a stream. Iterating it raises SerfTimeout after `silence_s` without a record (None: never)."""
        stream: Stream[T] = Stream(self._connection(command), command, parse, silence_s)
        stream.conn.request(stream, request)
        if isinstance(stream.failure, SerfRequestError | SerfAuthError):
            raise stream.failure
        return stream

    def _keys(self, command: str, request: object, timeout_s: float | None) -> KeyAnswer:
        conn = self._connection(command)
        return conn.call(command, request, types.parse_keys, timeout_s=timeout_s, refused=_key_error)


def _key_error(text: str, body: object) -> SerfError:
    if body is None:
        return refusal(text)
    answer = types.parse_keys(body)
    hint = "; ".join(f"{node}: {message}" for node, message in sorted(answer.messages.items()))
    return SerfKeyError(text, answer=answer, hint=hint)


def _nanoseconds(timeout_s: float | None) -> int:
    if timeout_s is None:
        return 0
    # NaN fails this comparison. Serf would close the connection after a float, or an int above 2^63.
    if isinstance(timeout_s, bool) or not isinstance(timeout_s, int | float) or not 0 < timeout_s <= 3600:
        raise BadInput(f"timeout_s must be a number of seconds above 0 and up to 3600, not {timeout_s!r}")
    return max(1, round(timeout_s * 1e9))
