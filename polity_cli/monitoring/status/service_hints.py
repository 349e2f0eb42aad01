"""Hints for the problems that `service_problems.py` finds.

A hint is derived from the same cluster view as its problem. Each command in it must do what the hint says if
it is pasted as it stands, even if the service has changed state since.

`work.members` are a service's resources, `view.members` are the nodes in Serf, and `facts.waiting` lists the
standbys.
"""

import re

from polity_cli.core.consensus.endings import UNHEALTHY, Cause
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.operations.reports import clear_command
from polity_cli.core.wire.report import Origin, Phase, WorkReport
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts, few
from polity_cli.monitoring.view.standbys import standbys
from polity_cli.roles.run.reasons import cannot_run
from polity_cli.system.shell import shell_line, shell_word

_UNIT_FAILURE = re.compile(r"(\S+) (?:has ended|did not start): ")
_NOT_ABOUT_DATA = re.compile(r"(?:status|ended with) (?:0|12[67]|2[0-4]\d)\b|oom-kill|resources")
"""Matches a clean exit, a program that the shell or systemd could not launch, or a lack of memory."""


def for_crashes(facts: RoleFacts, reason: str) -> str:
    """Return the hint for a service that keeps failing, most recently for this `reason`."""
    quoted = shell_word(facts.role)
    hint = f"`polity log {quoted}` shows each failure"
    can_pin_disk = len(facts.seats) == 1 and facts.seats[0].pin is None
    if can_pin_disk and any(_may_be_damaged_data(report.work, reason) for report in facts.reported):
        # The hint pauses first, because a pin alone would leave a server running between two failures.
        hint += (
            ". To repair its data, if that is the cause, "
            f"`polity pause --force {quoted} && polity pin --no-start {quoted}` "
            "stops the service and mounts its disk"
        )
    return hint


def _may_be_damaged_data(work: WorkReport, reason: str) -> bool:
    """Return whether a program that uses the service's disk has run, and then failed."""
    mounts = [resource for resource in work.members if resource.endswith(".mount")]
    if not mounts:
        return False
    failure = reason.removeprefix(UNHEALTHY)
    if failure.startswith(("the check ended", "the check took")):
        return not cannot_run(failure)
    unit = _UNIT_FAILURE.match(failure)
    after_mount = work.members[work.members.index(mounts[0]) + 1 :]
    return unit is not None and unit[1] in after_mount and not _NOT_ABOUT_DATA.search(failure)


def for_down(facts: RoleFacts, seat: SeatFacts) -> str:
    """Return the hint for a service that no node holds."""
    quoted = shell_word(facts.role)
    if facts.waiting:
        remedy = why_none_starts(facts, seat)
    elif why := why_none_waits(facts):
        remedy = why
    elif _is_set_up_nowhere(facts):
        return (
            "no node reports this service any more. Set it up again, or, if it was renamed or removed, "
            f"run `polity forget {quoted}`"
        )
    else:
        remedy = f"there is no standby: {how_to_start(facts, _node_to_start_on(facts, seat))}"
    if facts.origin == Origin.TIE:
        retire = f"`polity service remove {quoted}` on each of its nodes"
    else:
        retire = f"`polity forget {quoted}`"
    return f"{remedy}. `polity log {quoted}` shows why. To remove it, run {retire}"


def _is_set_up_nowhere(facts: RoleFacts) -> bool:
    view = facts.view
    have_all_reported = bool(view.reports) and all(node in view.reports for node in view.members)
    return have_all_reported and not facts.reported


def _node_to_start_on(facts: RoleFacts, seat: SeatFacts) -> str | None:
    """Return a node that still has the service, preferably the one that ran it last."""
    last_holder = next((entry.holder for entry in seat.log if entry.holder not in (None, PAUSED)), None)
    nodes = [report.node for report in facts.reported]
    if last_holder in nodes:
        return last_holder
    if nodes:
        return nodes[0]
    return None if last_holder in facts.view.reports else last_holder


def how_to_start(facts: RoleFacts, node: str | None) -> str:
    """Return a hint on how to make a node a standby, depending on how the service was set up."""
    if node in facts.view.members and node not in facts.view.alive:
        return f"bring {node} back up"
    where = f" on {node}" if node else ""
    if facts.origin == Origin.TIE:
        return f"run its `polity service add` command again{where}, as `polity export` shows it"
    if facts.origin == Origin.BLOCK:
        return f"start its program again{where}"
    return f"start the service{where}, e.g. with its systemd unit"


def why_none_waits(facts: RoleFacts) -> str:
    """Return why the service has no standby, or "" if no potential standby is known."""
    if facts.drained:
        return f"{', '.join(facts.drained)} cannot take over while drained"
    others = standbys(facts.view, facts.role).keys() - facts.view.holders_of(facts.role)
    if leaving := sorted(others & facts.view.leaving.keys()):
        return f"{', '.join(leaving)} cannot take over after `polity leave`"
    for node, work, *_ in facts.reported:
        units = [resource for resource in work.members if resource.endswith(".service")]
        if work.phase == Phase.STOPPED and units:
            start = f"systemctl start {shell_word(units[-1])}"
            return (
                f"the service was stopped manually on {node}. To make that node a standby again, run "
                f"`{start}` there"
            )
    if facts.unfit:
        return "none of its standbys is eligible to take over"
    return ""


def why_none_starts(facts: RoleFacts, seat: SeatFacts) -> str:
    """Return why a vacant seat stays vacant although nodes stand by."""
    if seat.ending_at(0).cause is Cause.UNHEALTHY:
        return "its standbys will try again within a minute"
    output = "`journalctl -u 'polity-service@*'`" if facts.origin == Origin.TIE else "the program's output"
    return f"no standby is starting it: on {few(facts.waiting or ())}, check {output}"


def for_unfit_node(facts: RoleFacts, node: str) -> str:
    """Return the hint for a node that is not eligible to take over."""
    work = next((report.work for report in facts.reported if report.node == node), None)
    if work is None or work.why:
        return f"run `polity doctor` on {node}. If the role has an `only_if` check, try that manually"
    if work.failure:
        clear = clear_command(facts.role, node)
        return f"see {where_output_is(work)} on {node}. After you fix the cause, run `{clear}`"
    return f"run `polity doctor` on {node}"


def where_output_is(work: WorkReport) -> str:
    """Return a phrase or command that leads the operator to the service's logs."""
    if work.origin != Origin.TIE:
        return "the output of its program"
    units = [resource for resource in work.members if "/" not in resource]
    if not units:
        return "`journalctl -u 'polity-service@*'`"
    options = " ".join(f"-u {shell_line([unit])}" for unit in units)
    return f"`journalctl {options}`"
