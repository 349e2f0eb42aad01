"""Keeps the voter tag on this node for `polity agent --vote`.

The tag is set by RPC, so Serf's configuration needs no change. Serf drops such tags when it restarts or
reloads, which is why the tag has to be restored.
"""

import re
from collections.abc import Callable

from polity_cli.client.local import node_name
from polity_cli.errors import PolityError, SerfUnreachable
from polity_cli.membership.voter_tags import VoterTags
from polity_cli.serf.client import SerfClient
from polity_cli.serf.tags import change_tags
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop, Wakeup

_CHECK_EVERY_S = 20.0
"""Member events normally trigger the check, but Serf drops events when it is busy."""


class VoterTagKeeper:
    """Sets the voter tag of one node, and restores it whenever it is missing."""

    def __init__(self, voter_tags: VoterTags, node: str) -> None:
        self._voter_tags = voter_tags
        self._node = node
        self._wakeup = Wakeup()

    def ensure_tag(self, serf: SerfClient) -> None:
        """Set the tag unless the node has it. Raises SerfError, and BadConfiguration."""
        if node_name(serf) != self._node:
            return  # the agent is about to restart under the new name
        for member in serf.members_filtered(name=re.escape(self._node)):
            if changes := self._voter_tags.changes(member.tags):
                change_tags(serf, changes)

    def check_soon(self) -> None:
        """Make `run` check the tag without waiting for its next regular check."""
        self._wakeup.wake()

    def run(self, connect: Callable[[], SerfClient], stop: Stop) -> None:
        """Restore the tag until `stop` is set. Use a thread, because Serf can take seconds to set a tag."""
        failures = 0
        while not stop.is_set():
            try:
                with connect() as serf:
                    self.ensure_tag(serf)
                failures = 0
            except SerfUnreachable:
                pass  # the agent logs this, and calls `check_soon` when Serf is back
            except PolityError as error:
                failures += 1
                logger.warning("cannot restore the voter tag: %s", error, extra=occurrence(failures))
            self._wakeup.sleep(_CHECK_EVERY_S)
