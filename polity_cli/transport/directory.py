"""The agents that Serf shows, and this agent's own entry among them.

The entry is a tag, which Serf drops when it restarts or reloads its configuration.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple, TypeVar

from polity_cli.errors import SerfError, SerfRequestError
from polity_cli.serf.client import SerfClient
from polity_cli.system.log import logger, should_log
from polity_cli.transport.endpoint import Endpoint, tag_name
from polity_cli.transport.serf_queries import VOTER_TAG

T = TypeVar("T")

ASK_STATUS = b"status of "
"""The beginning of a message that asks another agent how its Serf shows a node; the node's name follows.

No message to a voter begins like this. Agents of earlier versions do not answer it.
"""


class Seen(NamedTuple):
    """`address` is the address of this node, and `places` has those of the other agents that listen.

    `unlinked` are voters that have no agent, or one without direct connections.
    """

    address: str
    places: Mapping[str, tuple[str, Endpoint]]
    unlinked: frozenset[str]


class Directory:
    """Asks Serf, and connects again after an error. Not to be shared between threads.

    Every method may raise SerfError.
    """

    def __init__(self, connect: Callable[[], SerfClient], namespace: str, node: str) -> None:
        self._connect = connect
        self._namespace = namespace
        self._node = node
        self._serf: SerfClient | None = None
        self._refusals = 0

    def close(self) -> None:
        if self._serf is not None:
            self._serf.close()
        self._serf = None

    def look(self, own: Endpoint | None) -> Seen | None:
        """Find the other agents, and set this agent's tag if it is missing.

        Returns None if Serf does not show this node.
        """
        members = self._call(lambda serf: serf.members())
        me = next((member for member in members if member.name == self._node), None)
        if me is None:
            return None
        tag = tag_name(self._namespace)
        if own is not None and me.tags.get(tag) != str(own):
            self._set_tag(tag, str(own))
        places = {}
        unlinked = set()
        for member in members:
            endpoint = Endpoint.of(member.tags.get(tag, ""))
            if member is me or member.status not in ("alive", "failed"):
                continue
            if endpoint is not None:
                # Serf may be down on a node whose agent still answers.
                places[member.name] = (endpoint.host or member.addr, endpoint)
            elif member.status == "alive" and member.tags.get(self._namespace) == VOTER_TAG:
                unlinked.add(member.name)
        return Seen(me.addr, places, frozenset(unlinked))

    def status_of(self, node: bytes) -> bytes:
        """Return the status and address that Serf shows for a node."""
        name = node.decode(errors="replace")
        members = self._call(lambda serf: serf.members())
        return next((f"{it.status} at {it.addr}" for it in members if it.name == name), "nowhere").encode()

    def announce(self, message: bytes) -> None:
        """Send a user event: it also reaches hooks, watchers and nodes without a voter."""
        self._call(lambda serf: serf.event(self._namespace, message))

    def _set_tag(self, name: str, value: str) -> None:
        try:
            self._call(lambda serf: serf.tags({name: value}))
        except SerfRequestError as error:  # for example if other tags leave no room for it
            self._refusals += 1
            if should_log(self._refusals):
                logger.warning(f"other agents cannot find this one, as Serf refuses its tag {name}: {error}")

    def _call(self, ask: Callable[[SerfClient], T]) -> T:
        self._serf = serf = self._serf or self._connect()
        try:
            return ask(serf)
        except SerfError:
            self.close()
            raise
