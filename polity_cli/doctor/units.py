"""Checks the units that `polity service add` has tied to roles."""

from collections.abc import Iterator
from contextlib import suppress

from polity_cli.consensus.shell import shell_word
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding
from polity_cli.errors import BadInput, Unfit
from polity_cli.system import systemd
from polity_cli.units import inspection
from polity_cli.units.supervisor import WAS_STOPPED
from polity_cli.units.tie import Tie


def check_units() -> Iterator[Finding]:
    for tie in Tie.all() if systemd.is_running() else ():
        with suppress(BadInput, Unfit):  # a file that `add` has not written, or a systemd out of reach
            yield _check(tie)


def _check(tie: Tie) -> Finding:
    _, state = inspection.find(tie.unit)
    own = systemd.find_unit(tie.supervisor)
    supervisor = shell_word(tie.supervisor)
    if state["LoadState"] != "loaded":
        advice = f"repair the unit, or run `polity service remove {shell_word(tie.unit)}`"
        return Finding("units", WARN, f"{tie.unit} has a role, but is {state['LoadState']}", advice)
    if untied := inspection.without_drop_in(tie, state):
        advice = f"repeat `polity service add`, with the options in `systemctl cat {supervisor}`"
        return Finding("units", FAIL, f"{untied[0]} can run without its role", advice)
    for problem, advice in inspection.leaks(tie, state):
        return Finding("units", WARN, problem, advice)
    if own is None or not (own.pid and own.is_enabled):
        text = f"this node does not stand by for {tie.unit}, now or after a boot"
        return Finding("units", WARN, text, f"run `systemctl enable --now {supervisor}`")
    if (status := systemd.show([tie.supervisor], ["StatusText"])[0]["StatusText"]).endswith(WAS_STOPPED):
        return Finding("units", WARN, status, f"to stand by, run `systemctl start {shell_word(tie.unit)}`")
    return Finding("units", OK, f"{tie.unit} runs only while this node holds its role")
