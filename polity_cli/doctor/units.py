"""Checks the units that `polity service add` has tied to roles."""

from collections.abc import Iterator

from polity_cli.consensus.shell import shell_word
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding
from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.unit_files import read
from polity_cli.units.guards import inspection, neighbours
from polity_cli.units.supervisor.bulletin import BLOCKED, UNFIT, WAS_STOPPED
from polity_cli.units.tie import Tie
from polity_cli.wire.ties import Effect


def check_units() -> Iterator[Finding]:
    if not systemd.is_running():
        return
    for tie in Tie.all():
        text = tie.definition().text
        try:
            problems = [*_problems_of_members(tie), *_problems_of_supervisor(tie)]
        except (Unfit, OSError) as error:
            problems = [Finding("units", WARN, f"cannot inspect {text}: {error}", "try it as root")]
        yield from problems or [Finding("units", OK, f"{text} may run only while this node holds its role")]


def _problems_of_members(tie: Tie) -> Iterator[Finding]:
    definition = tie.definition()
    states = inspection.look(definition.units)
    flaws = list(inspection.inspect(tie, definition, states))
    for flaw in flaws:
        yield Finding("units", FAIL if flaw.effect == Effect.UNGUARDED else WARN, flaw.text, flaw.hint)
    if any(flaw.effect == Effect.UNFIT for flaw in flaws):  # a missing unit has no neighbours
        return
    for advice in neighbours.advice_on_what_stays(definition, states, tie.options()):
        if all(advice.problem != flaw.text for flaw in flaws):
            yield Finding("units", WARN, advice.problem, advice.hint)


def _problems_of_supervisor(tie: Tie) -> Iterator[Finding]:
    definition = tie.definition()
    supervisor = shell_word(tie.supervisor)
    journal = f"`journalctl -u {supervisor}` has the details"
    if stray := read(tie.stray_file):
        yield Finding("units", WARN, f"polity has found that {stray}", f"find what has started it; {journal}")
    (state,) = systemd.show([tie.supervisor], ["MainPID", "StatusText"])
    status = state["StatusText"]
    if state["MainPID"] in ("", "0"):
        text = f"this node does not stand by for {definition.text}"
        yield Finding("units", WARN, text, f"run `systemctl enable --now {supervisor}`")
    elif status.startswith((BLOCKED, UNFIT)):
        yield Finding("units", FAIL, f"{tie.stem}: {status}", journal)
    elif status.endswith(WAS_STOPPED) and definition.services:
        start = f"systemctl start {shell_word(definition.services[0])}"
        yield Finding("units", WARN, status, f"to stand by, run `{start}`")
