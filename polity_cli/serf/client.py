"""Provides `SerfClient`, with a typed method for each of the 20 RPC commands of a HashiCorp Serf agent.

Serf's docs/agent/rpc describes the commands. The methods check the types of their arguments, because Serf
ignores a misspelt key and closes the connection after a value of the wrong type. The agent decides whether a
value makes sense, and its error text is raised as an exception. `connection.py` explains how answers are
matched to callers.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Self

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
from polity_cli.system.clock import monotonic

DEFAULT_ADDR = "127.0.0.1:7373"
DEFAULT_BUFFER_RECORDS = 4096
BUFFERED_LOG_LINES = 512

_MAX_DEFAULT_QUERY_S = 30.0
"""An upper bound on Serf's default query timeout, which is 3.2 s per decimal digit of the node count."""


class SerfClient:
    """A thread-safe RPC connection to a Serf agent.

    Open it with `connect` or a `with` block. The client does not reconnect by itself. It reads from the
    socket only while a thread is waiting for a reply or a record, and that thread reads for all calls and
    streams.

    The errors below apply to every method that sends a request. The connection remains usable after an error,
    except after `SerfUnreachable`, invalid framing, "Unsupported command", or a timeout in the middle of
    sending.

    Example:
        ```python
        with SerfClient("127.0.0.1:7373") as serf:
            for member in serf.members():
                print(member.name, member.status)
        ```

    Args:
        addr: The RPC address as `HOST:PORT`, with an IPv6 address in brackets.
        auth_key: The agent's RPC token, if it requires one.
        serf_user: The name or ID of the user that runs Serf. The token is sent to a local process only if it
            runs as that user, as root, or as the current user. By default, Serf's user is `serf`, or the user
            of serf.service.
        connect_timeout_s: The timeout for connecting, the handshake and authentication. Name resolution may
            take longer, and each reply is allowed at least half of this time.
        timeout_s: The default timeout for each later call.
        buffer_records: The maximum number of unread records in each stream.

    Raises:
        SerfUnreachable: The agent is not running, or the connection was lost. The subclass `SerfUntrusted`
            means that an untrusted user is listening at the address.
        SerfTimeout: No reply arrived in time. The agent may still carry out the request.
        SerfAuthError: The token is missing or wrong.
        SerfRequestError: The agent rejected the request. The message comes from the agent.
        SerfProtocolError: The reply was not valid Serf RPC.
        BadInput: An argument has the wrong type. Nothing was sent.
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
        """Create a client, connect to the agent, and authenticate.

        The arguments and errors are the same as for `SerfClient`.

        Returns:
            The connected client. Call `close` when you have finished with it.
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
        """The RPC token that this client was created with, for opening more connections to the agent."""
        return self._auth_key

    @property
    def closed(self) -> bool:
        """True if there is no connection."""
        return self._conn is None or self._conn.closed

    def handshake(self, version: int = 1) -> None:
        """Negotiate the protocol version. `connect` already does this, and Serf rejects a second handshake.

        Args:
            version: The RPC protocol version.
        """
        self._execute("handshake", {"Version": check_int("version", version, -(2**31), 2**31 - 1)})

    def auth(self, auth_key: str) -> None:
        """Authenticate with the agent. `connect` already does this if it is given an `auth_key`.

        Args:
            auth_key: The agent's RPC token.

        Raises:
            SerfAuthError: The token is wrong. An agent without a token rejects every token.
        """
        request = {"AuthKey": check_text("auth_key", auth_key)}
        self._connection("auth").check_peer(self.serf_user)
        self._execute("auth", request)

    def event(self, name: str, payload: bytes = b"", coalesce: bool = False) -> None:
        """Send a user event to the whole cluster.

        Args:
            name: The name of the event.
            payload: The event's data. Serf limits the encoded event to 512 bytes.
            coalesce: Whether Serf may deliver only the latest of several events with this name.
        """
        request = {
            "Name": check_text("name", name),
            "Payload": check_bytes("payload", payload),
            "Coalesce": check_bool("coalesce", coalesce),
        }
        self._execute("event", request)

    def force_leave(self, node: str, prune: bool = False) -> None:
        """Mark a failed node as having left the cluster.

        Args:
            node: The name of the node. An unknown name is not an error.
            prune: Whether to remove the node from the member list entirely.
        """
        self._execute("force-leave", {"Node": check_text("node", node), "Prune": check_bool("prune", prune)})

    def set_timeout(self, timeout_s: float) -> None:
        """Change the default timeout for later calls.

        Args:
            timeout_s: The new timeout in seconds.
        """
        self._timeout_s = timeout_s
        if self._conn is not None:
            self._conn.timeout_s = timeout_s

    def join(self, addresses: Iterable[str], replay: bool = False, *, timeout_s: float | None = None) -> int:
        """Join a cluster through one or more of its nodes.

        Args:
            addresses: The gossip addresses of existing nodes. An empty list is not an error.
            replay: Whether the agent also delivers past user events.
            timeout_s: The timeout for this call. Serf may wait 10 s for each unreachable node, so increase it
                if you pass several addresses.

        Returns:
            The number of nodes that were reached.

        Raises:
            SerfRequestError: None of the addresses could be reached.
        """
        request = {"Existing": check_texts("addresses", addresses), "Replay": check_bool("replay", replay)}
        return self._connection("join").call("join", request, types.parse_joined, timeout_s=timeout_s)

    def members(self) -> tuple[Member, ...]:
        """Return all nodes that the agent knows, including those that have failed or left."""
        return self._connection("members").call("members", None, types.parse_members)

    def members_filtered(
        self, *, name: str | None = None, status: str | None = None, tags: dict[str, str] | None = None
    ) -> tuple[Member, ...]:
        """List the members that match all of the given Go regular expressions.

        Serf adds `^` and `$` without a group, so write alternatives as `(a|b)`.

        Args:
            name: A pattern for the node name.
            status: A pattern for the status, such as `alive`.
            tags: A pattern for the value of each of these tags.

        Returns:
            The matching members.

        Raises:
            SerfUnreachable: Serf closed the connection, as it does if a pattern is invalid.
        """
        request: dict[str, object] = {"Tags": check_text_map("tags", tags)}
        if name is not None:
            request["Name"] = check_text("name", name)
        if status is not None:
            request["Status"] = check_text("status", status)
        return self._connection("members-filtered").call("members-filtered", request, types.parse_members)

    def tags(self, set_: dict[str, str] | None = None, delete: Iterable[str] = ()) -> None:
        """Change the tags of the agent's node. All tags together must fit in 512 bytes.

        Args:
            set_: The tags to add or update.
            delete: The names of the tags to remove. A tag that is also in `set_` is kept.
        """
        self._execute(
            "tags", {"Tags": check_text_map("set_", set_), "DeleteTags": check_texts("delete", delete)}
        )

    def stream(self, events: str | Iterable[str] = "*") -> Stream[Event]:
        """Subscribe to new events.

        Stopping this stream while the agent is delivering an event can crash the agent, which then writes to
        a closed channel. Slow event handlers make this likely. Query and log streams are safe to stop.

        Args:
            events: One or more filters, such as `member-join`, `user:NAME` or `query:NAME`. The default
                matches all events.

        Returns:
            A stream of `MemberEvent`, `UserEvent` and `QueryEvent` records.
        """
        filters = events if isinstance(events, str) else ",".join(check_texts("events", events))
        return self._open("stream", {"Type": filters}, types.parse_event)

    def monitor(self, log_level: str = "INFO") -> Stream[str]:
        """Follow the agent's log. A connection can have only one log stream.

        Do not keep a stream below `ERR` open. If it falls behind, Serf logs a warning for each dropped line,
        including the dropped warnings, which can exhaust its memory. `recent_log` is safe.

        Args:
            log_level: The lowest level to include, such as `DEBUG`, `INFO` or `ERR`.

        Returns:
            A stream of log lines, starting with the recent ones that the agent has buffered.
        """
        request = {"LogLevel": check_text("log_level", log_level)}
        return self._open("monitor", request, types.parse_log)

    def recent_log(self, *, pause_s: float = 0.25) -> list[str]:
        """Fetch the lines that the agent has buffered, without leaving a log stream open.

        Args:
            pause_s: How long to wait for another line. Serf does not mark the end of the buffer.

        Returns:
            Up to 512 lines of all levels, whatever the agent's `log_level` is. The oldest is first.
        """
        conn = self._connection("monitor")
        stream = Stream(conn, "monitor", types.parse_log, None)
        conn.request(stream, {"LogLevel": "TRACE"}, then_stop=True)
        lines: list[str] = []
        try:
            # The buffer is never empty, because Serf has logged this connection.
            while len(lines) < BUFFERED_LOG_LINES:
                if (line := stream.next(pause_s if lines else self._timeout_s)) is None:
                    break
                lines.append(line)
        finally:
            stream.stop()  # also reads the reply to the first stop, without which Serf may log an error
        return lines

    def stop(self, stream: Stream[Any]) -> None:
        """Stop a stream. This is the same as calling `stream.stop()`.

        Args:
            stream: A result of `stream`, `monitor` or `query`.
        """
        stream.stop()

    def wake_streams(self) -> None:
        """Make other threads' current waits for a record of this client's streams time out at once."""
        self._connection("stats").wakeups += 1
        self.stats()  # the reply wakes the thread that is reading the socket

    def leave(self, *, timeout_s: float | None = None) -> None:
        """Make the agent leave its cluster and exit, which closes the connection.

        Args:
            timeout_s: The timeout for this call, instead of the client's default.
        """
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
        """Send a query to the cluster.

        Args:
            name: The name of the query.
            payload: The query's data.
            filter_nodes: The names of the nodes that should respond. The default is all nodes.
            filter_tags: Go regular expressions that a node's tags must match. They are not anchored.
            request_ack: Whether each node acknowledges that it has received the query.
            relay_factor: The number of other nodes (0 to 255) that also relay each response.
            timeout_s: How long to accept responses. Serf's default is 3.2 s for each decimal digit in the
                number of nodes.

        Returns:
            A stream of `Ack` and `Response` records, followed by `Done` when the query times out.
        """
        request = {
            "FilterNodes": check_texts("filter_nodes", filter_nodes),
            "FilterTags": check_text_map("filter_tags", filter_tags),
            "RequestAck": check_bool("request_ack", request_ack),
            "RelayFactor": check_int("relay_factor", relay_factor, 0, 255),
            "Timeout": _nanoseconds(timeout_s),
            "Name": check_text("name", name),
            # Serf accepts its ping query only with a nil payload, and since 0.10.2 it distinguishes nil from
            # empty bytes.
            "Payload": check_bytes("payload", payload) or None,
        }
        silence_s = self._timeout_s + (_MAX_DEFAULT_QUERY_S if timeout_s is None else timeout_s)
        return self._open("query", request, types.parse_query_record, silence_s)

    def respond(self, query_id: int, payload: bytes) -> None:
        """Respond to a query, once and before its deadline.

        Args:
            query_id: The `id` of a `QueryEvent` that was received on this connection.
            payload: The response data.
        """
        request = {
            "ID": check_int("query_id", query_id, 0, UINT64_MAX),
            "Payload": check_bytes("payload", payload),
        }
        self._execute("respond", request)

    def install_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Add a gossip encryption key on all nodes.

        Args:
            key: A key of 16, 24 or 32 bytes, encoded as base64.
            timeout_s: The timeout for this call, instead of the client's default.

        Returns:
            The number of nodes that responded, and their messages.

        Raises:
            SerfKeyError: At least one node failed or did not respond.
        """
        return self._keys("install-key", {"Key": check_text("key", key)}, timeout_s)

    def use_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Make all nodes encrypt with the given key.

        Args:
            key: A base64 key that is already installed.
            timeout_s: The timeout for this call, instead of the client's default.

        Returns:
            The number of nodes that responded, and their messages.

        Raises:
            SerfKeyError: At least one node failed or did not respond.
        """
        return self._keys("use-key", {"Key": check_text("key", key)}, timeout_s)

    def remove_key(self, key: str, *, timeout_s: float | None = None) -> KeyAnswer:
        """Remove an encryption key from all nodes.

        Args:
            key: The base64 key. A node refuses to remove the key that it encrypts with.
            timeout_s: The timeout for this call, instead of the client's default.

        Returns:
            The number of nodes that responded, and their messages.

        Raises:
            SerfKeyError: At least one node failed or did not respond.
        """
        return self._keys("remove-key", {"Key": check_text("key", key)}, timeout_s)

    def list_keys(self, *, timeout_s: float | None = None) -> KeyAnswer:
        """List the encryption keys that are installed in the cluster.

        Args:
            timeout_s: The timeout for this call, instead of the client's default.

        Returns:
            A result whose `keys` maps each key to the number of nodes that have it.

        Raises:
            SerfKeyError: At least one node failed or did not respond.
        """
        return self._keys("list-keys", None, timeout_s)

    def stats(self, *, timeout_s: float | None = None) -> dict[str, dict[str, str]]:
        """Fetch the agent's statistics.

        Args:
            timeout_s: The timeout for this call, instead of the client's default.

        Returns:
            The statistics by section and name. All values are strings.
        """
        return self._connection("stats").call("stats", None, types.parse_stats, timeout_s=timeout_s)

    def get_coordinate(self, node: str) -> Coordinate | None:
        """Look up a node's network coordinate.

        Args:
            node: The name of the node.

        Returns:
            The coordinate, or None if the agent has none for that node.
        """
        request = {"Node": check_text("node", node)}
        return self._connection("get-coordinate").call("get-coordinate", request, types.parse_coordinate)

    def fileno(self) -> int:
        """Return the descriptor of the connection's socket, for poll(2)."""
        return self._connection("poll").fileno()

    def wait_any[S: Stream[Any]](self, streams: Sequence[S], timeout_s: float | None) -> S | None:
        """Wait until one of several streams is ready.

        Args:
            streams: Streams that were opened by this client.
            timeout_s: How long to wait, or None to wait indefinitely.

        Returns:
            The first stream on which `next` would not block, or None after a timeout.

        Raises:
            BadInput: A stream belongs to another client.
        """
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

    def _open[T](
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
