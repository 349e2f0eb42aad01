"""Tells `polity service add` on another node which of its units are active on this one."""

import re

from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.wire.managed_services import ACTIVE_UNITS, RUNS_POLITY
from polity_cli.errors import Unfit
from polity_cli.system import systemd

_UNIT_NAME = re.compile(r"[\w:.@\\-]+\.(service|mount)", re.ASCII)
"""This excludes the patterns that `systemctl` would expand."""


def _active_units(question: Body) -> Body:
    """Answer with the active ones among the `units`, or with an empty map if systemd does not respond."""
    asked = question.get("units")
    if not isinstance(asked, list) or not systemd.is_running():
        return {"active": []}
    units = [unit for unit in asked if isinstance(unit, str) and _UNIT_NAME.fullmatch(unit)]
    try:
        states = systemd.show(units, ["ActiveState", "ExecStart"], timeout_s=ANSWER_S)
    except Unfit:
        return {}
    # A unit that calls `polity run` is active on each standby, and obeys its role.
    active = [
        unit
        for unit, state in zip(units, states, strict=True)
        if not systemd.is_down(state) and not re.search(RUNS_POLITY, state["ExecStart"])
    ]
    return {"active": active}


UNIT_TOPICS = {ACTIVE_UNITS: Topic(_active_units, reads_disk=True)}
