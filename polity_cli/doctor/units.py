"""Checks the units that `polity service add` has tied to roles."""

from collections.abc import Iterator
from contextlib import suppress

from polity_cli.consensus.shell import shell_word
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding
from polity_cli.errors import BadInput, Unfit
from polity_cli.system import systemd
from polity_cli.system.unit_files import read
from polity_cli.units import inspection, neighbours
from polity_cli.units.supervisor import BLOCKED, UNFIT, WAS_STOPPED
from polity_cli.units.tie import Tie


def check_units() -> Iterator[Finding]:
    for tie in Tie.all() if systemd.is_running() else ():
        with suppress(BadInput, Unfit):  # a file that `add` has not written, or a systemd out of reach
            yield from list(_problems(tie)) or [
                Finding("units", OK, f"{tie.definition().text} may run only while this node holds its role")
            ]


def _problems(tie: Tie) -> Iterator[Finding]:
    definition, supervisor = tie.definition(), shell_word(tie.supervisor)
    states = inspection.find(definition.units)
    for unit, state in states.items():
        if state["LoadState"] != "loaded":
            advice = f"repair the unit, or run `polity service remove {shell_word(unit)}`"
            yield Finding("units", WARN, f"{unit} has a role, but is {state['LoadState']}", advice)
            return
        for name in inspection.without_drop_in(state):
            advice = f"repeat `polity service add`, with the options in `systemctl cat {supervisor}`"
            yield Finding("units", FAIL, f"{name} can run without its role", advice)
        for problem, advice in inspection.leaks(definition, state):
            yield Finding("units", WARN, problem, advice)
    for problem, advice in neighbours.left_behind(definition, states, tie.options()):
        yield Finding("units", WARN, problem, advice)
    journal = f"`journalctl -u {supervisor}` has the details"
    if stray := read(tie.stray_file):
        yield Finding("units", WARN, f"polity has found that {stray}", f"find what has started it; {journal}")
    own, status = (
        systemd.find_unit(tie.supervisor),
        systemd.show([tie.supervisor], ["StatusText"])[0]["StatusText"],
    )
    if own is None or not (own.pid and own.is_enabled):
        text = f"this node does not stand by for {definition.text}, now or after a boot"
        yield Finding("units", WARN, text, f"run `systemctl enable --now {supervisor}`")
    elif status.startswith((BLOCKED, UNFIT)):
        yield Finding("units", FAIL, f"{tie.stem}: {status}", journal)
    elif status.endswith(WAS_STOPPED) and definition.services:
        yield Finding(
            "units", WARN, status, f"to stand by, run `systemctl start {shell_word(definition.services[0])}`"
        )
