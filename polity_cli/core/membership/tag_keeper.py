"""Sets all Serf tags of `polity agent`, and restores them when a Serf restart or reload has dropped them.

Each change starts the `member-update` handlers of all nodes, so the tags are set in one call. That call waits
until it cannot hide a `member-join` (`serf/join_window.py`).

Serf repeats a node's last `member-update` with every later member event, so handlers see duplicates.
"""

import os
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress

from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.endpoint import Endpoint, events_tag, tag_name
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.transport.spares import zone_tag
from polity_cli.errors import PolityError, SerfRequestError, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.join_window import wait_for_join_window
from polity_cli.serf.tags import MAX_TAG_BYTES, change_tags, excess_bytes, tags_of
from polity_cli.system.clock import backoff_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop, Wakeup

_RECHECK_S = 2.0, 300.0
"""The first and the longest delay before the tags are checked again.

A change of the node's tags triggers a check, but the member poll can miss a tag that Serf drops right after
it was set.
"""
_RETRY_AFTER_ERROR_S = 20.0
_RETRY_S = 1.0
_ENDPOINT_TIMEOUT_S = 5.0
"""The direct port opens within a second. If it does not, the voter tag is set without it."""
_SET_BY_AGENT = "agent"
"""The value that marks the events tag as the agent's own. The agent never deletes an operator's tag."""


class TagKeeper:
    """Maintains the tags of one node. `connect` must fail if Serf's node has another name.

    `is_ready` is set once the first change is made. If that only replaces the previous agent's endpoint, it
    is set beforehand, so that a restart does not wait for gossip.
    """

    def __init__(
        self, connect: Callable[[], SerfClient], voter_tags: VoterTags, namespace: str, node: str
    ) -> None:
        self.is_ready = threading.Event()
        self._connect = connect
        self._voter_tags = voter_tags
        self._namespace = namespace
        self._direct_tag = tag_name(namespace)
        self._zone_tag = zone_tag(namespace)
        self._zone = ""
        self._zone_refusals = 0
        self._node = node
        self._endpoint: Endpoint | None = None
        self._knows_endpoint = threading.Event()
        self._refusals = 0
        self._quiet_checks = 0
        self._wakeup = Wakeup()

    def publish(self, endpoint: Endpoint | None) -> None:
        """Set the endpoint for direct connections, or None if the agent accepts none. Does not block."""
        if endpoint != self._endpoint or not self._knows_endpoint.is_set():
            self._endpoint = endpoint
            self._knows_endpoint.set()
            self.check_soon()

    def set_zone(self, zone: str) -> None:
        """Set the node's zone, or "" for none. Does not block."""
        if zone != self._zone:
            self._zone = zone
            self.check_soon()

    def check_soon(self) -> None:
        """Make `run` check the tags without waiting for its next regular check."""
        self._quiet_checks = 0
        self._wakeup.wake()

    def run(self, stop: Stop) -> None:
        """Maintain the tags until `stop` is set. Use a thread, because Serf can take seconds to set them."""
        self._knows_endpoint.wait(_ENDPOINT_TIMEOUT_S)
        failures = 0
        while not stop.is_set():
            try:
                with self._connect() as serf:
                    while not stop.is_set():
                        self.ensure_tags(serf)
                        failures = 0
                        self._quiet_checks += 1
                        self._wakeup.sleep(backoff_s(self._quiet_checks, *_RECHECK_S))
            except SerfUnreachable:  # the voter logs this
                self._wakeup.sleep(_RETRY_S)
            except PolityError as error:
                failures += 1
                logger.warning("cannot set this node's Serf tags: %s", error, extra=occurrence(failures))
                self.is_ready.set()
                self._wakeup.sleep(_RETRY_AFTER_ERROR_S)

    def ensure_tags(self, serf: SerfClient) -> None:
        """Make the changes that the node's tags need. Raises SerfError, and BadConfiguration."""
        tags = tags_of(serf, self._node)
        if changes := self._changes(tags) or self._zone_change(tags):
            # Other agents cannot connect while the tag has an old token.
            replaces_endpoint = self._direct_tag in tags and self._direct_tag in changes
            if os.environ.get("POLITY_JOIN_WAIT") != "0":
                with self._connect() as log_connection:
                    wait_for_join_window(log_connection, self._node, is_urgent=replaces_endpoint)
            if replaces_endpoint and self._namespace not in changes:
                self.is_ready.set()
            self._apply(serf, tags_of(serf, self._node))
        self.is_ready.set()

    def _changes(self, tags: Mapping[str, str]) -> dict[str, str]:
        wanted = self._voter_tags.changes(tags)
        if self._knows_endpoint.is_set():
            wanted[self._direct_tag] = str(self._endpoint or "")
            # Without any tag, other agents would take this node for one that does not use polity.
            is_hidden = self._endpoint is None and {**tags, **wanted}.get(self._namespace) != VOTER_TAG
            if tags.get(events_tag(self._namespace), _SET_BY_AGENT) == _SET_BY_AGENT:
                wanted[events_tag(self._namespace)] = _SET_BY_AGENT if is_hidden else ""
        return {name: value for name, value in wanted.items() if tags.get(name, "") != value}

    def _apply(self, serf: SerfClient, tags: Mapping[str, str]) -> None:
        changes = self._changes(tags)
        kept = {name: value for name, value in tags.items() if name not in (*changes, self._zone_tag)}
        if excess := excess_bytes(kept | {name: value for name, value in changes.items() if value}):
            changes = self._voter_tags.changes(tags)
            if not self._refusals or self._direct_tag in tags:
                changes[self._direct_tag] = ""  # an earlier agent may have left it in Serf's `tags_file`
            self._log_refusal(
                f"the tags would exceed {MAX_TAG_BYTES} bytes; shorten the others by {excess} bytes"
            )
        changes |= self._zone_change({**tags, **changes})
        try:
            if changes:
                change_tags(serf, changes)
        except SerfRequestError as error:
            if "exceeds limit" not in str(error):
                raise
            # Another client has just added a tag. Serf would not start with the rejected tags in its
            # `tags_file`, and any change rewrites that file.
            self._log_refusal(str(error))
            with suppress(SerfRequestError):
                serf.tags(delete=[self._direct_tag])

    def _zone_change(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return the change that the zone's tag needs. It gets only the room that all other tags leave."""
        zone = self._zone
        present = {name: value for name, value in tags.items() if value}
        if zone and (excess := excess_bytes(present | {self._zone_tag: zone})):
            self._zone_refusals += 1
            logger.warning(
                "this node's zone is ignored, because its Serf tags would exceed %d bytes. Shorten the "
                "zone's name or the other tags by %d bytes",
                MAX_TAG_BYTES,
                excess,
                extra=occurrence(self._zone_refusals),
            )
            zone = ""
        return {} if present.get(self._zone_tag, "") == zone else {self._zone_tag: zone}

    def _log_refusal(self, reason: str) -> None:
        self._refusals += 1
        logger.warning(
            "other nodes cannot connect directly to this `polity agent`, because Serf rejected the tag %s: "
            "%s",
            self._direct_tag,
            reason,
            extra=occurrence(self._refusals),
        )
