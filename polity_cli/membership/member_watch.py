"""Notifies `polity agent` when Serf's members change.

The agent's components also poll the members, so a missed notification only causes a delay.
"""

import re
from collections.abc import Callable, Collection, Sequence

from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_log import MemberLog
from polity_cli.serf.types import Member
from polity_cli.system.stop import Stop

_IDLE_S = 60.0
"""Nothing waits for this thread to exit, so it rarely needs to look for a stop."""
_RECONNECT_S = 0.5
_PAUSE_PER_NODE_S, _LONGEST_PAUSE_S = 0.02, 1.0
"""Each notification makes the agent read all members, so larger clusters collect changes for longer."""


def watch_members(
    connect: Callable[[], SerfClient],
    on_change: Callable[[Sequence[Member], Collection[str]], None],
    stop: Stop,
) -> None:
    """Call `on_change` with the members that have changed, and the names of those that have joined."""
    while not stop.is_set():
        try:
            with connect() as serf:
                log = MemberLog(serf)
                while not stop.is_set():
                    if changes := log.wait(_IDLE_S):
                        names = "|".join({re.escape(change.node) for change in changes})
                        joined = {change.node for change in changes if change.is_join}
                        on_change(serf.members_filtered(name=f"({names})"), joined)
                        count = int(serf.stats().get("serf", {}).get("members") or 1)
                        stop.wait(min(count * _PAUSE_PER_NODE_S, _LONGEST_PAUSE_S))
        except SerfError:  # the voter logs that Serf is unreachable
            stop.wait(_RECONNECT_S)
