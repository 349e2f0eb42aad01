"""What the manual says of each action: what a refusal is, what may stop, and what may change."""

from tests.real.hosts.outages.steps import Action, Result
from tests.real.hosts.outages.view import COLD, POOL, ROLES, SECOND_SEAT, Line, View
from tests.real.hosts.outages.workload import LATE

OUTAGES = ("cut", "cut unseen", "pull plug", "shut down", "reboot", "reset")
_PLANNED = ("stop", "restart", "start job", "shut down", "reboot", "shut down site")
_MOVES = ("drain", "rebalance", "transfer")


def is_refusal(result: Result, before: View) -> bool:
    """Whether a command has said no. One that ran out of time, or met a failing start, may be half done."""
    action = result.action
    if not action.is_polity or result.exit_code not in (2, 3, 4, 5, 8):
        return False
    if result.exit_code == 3 and result.seconds >= action.timeout_s:
        return False
    if action.verb == "drain" and "--force" in action.words and "but must stay up" in result.output:
        return False
    if action.verb in _MOVES and result.exit_code == 3:
        return not any(map(before.may_fail, [action.role] if action.role else ROLES))
    if action.verb == "service add" and result.exit_code == 8:
        after_a_change = ("was added to", "was saved", "was rolled back")
        return not any(words in result.output for words in after_a_change)
    return True


def may_end_halfway(result: Result) -> bool:
    """Whether another action may have crossed this one after a move, which then stays."""
    action = result.action
    return result.exit_code == 3 and (action.verb in ("drain", "rebalance") or "--until-up" in action.words)


def may_stop(action: Action, before: View, node: str, member: str) -> bool:
    """Whether this action may end a member that runs on a node."""
    machine = before.machines[node]
    role = next((role for role in machine.services if member in machine.members(role)), None)
    is_here = action.node == node
    is_named = action.role == role
    can_move = role is not None and not before.is_pinned(role, node)
    is_quorum_at_stake = len(before.voters.intersection(before.connected) - {action.node}) < 2
    match action.verb:
        case "service add":
            return is_here and member in _stopped_by_add(action, before)
        case "service remove":
            return is_here and is_named and can_move and "--keep-running" not in action.words
        case "pause" | "recall":
            return is_named and can_move
        case "resign":
            return is_here and is_named and can_move
        case "transfer":
            return is_named and can_move and action.target != node
        case "drain":
            return can_move and action.target == node
        case "job run" | "start job":
            return is_here and action.role == COLD and role == "db"
        case "finish job":  # the role moves if the server is still stopped
            return is_here and role == "db" and not machine.runs(role)
        case "fill disk":
            return is_named and machine.has_health_check(role)
        case "shut down site":
            return True
        case "rebalance":
            return can_move
        case "unpin":  # it may return to a pause, or find that the members run out of their order
            return action.role in ("", role) and (
                role in before.suspended or (role is not None and not machine.runs(role))
            )
        case "reconnect" | "boot":
            return role in before.unheard
        case "stop" | "restart" | "crash" | "hang" | "kill supervisor":
            return is_here and is_named
        case "cut" | "cut unseen" | "kill agent":
            return can_move and (is_here or is_quorum_at_stake)
        case "pull plug" | "shut down" | "reboot" | "reset" | "destroy":
            return is_here or (can_move and is_quorum_at_stake)
    return False


def is_planned(action: Action, before: View) -> bool:
    """Whether the servers that this action stops must get the time to save their data."""
    if not before.can_lose_a_voter:
        return False
    return action.is_polity or action.verb in _PLANNED


def _stopped_by_add(action: Action, before: View) -> set[str]:
    """See "Changing a service" in docs/guides/services.md."""
    machine = before.machines[action.node]
    new = action.line
    old = machine.services.get(action.role)
    if action.target:
        return machine.members(action.target)
    if old is None:
        return set() if _can_adopt(action, before) else new.members
    if old.values("--max") and not new.values("--max") and before.holders(action.role)[:-1] != [action.node]:
        return old.members  # it may have the second seat
    keeps_order = new.units[: len(old.units)] == old.units
    if not keeps_order or _fence(old) != _fence(new) or machine.broken & new.members:
        return old.members | new.members
    if not machine.runs(action.role):
        return old.members ^ new.members
    return old.members - new.members


def _fence(line: Line) -> list[str]:
    return line.values("--fence") or ["none"]


def _can_adopt(action: Action, before: View) -> bool:
    machine = before.machines[action.node]
    are_running = [unit in machine.running for unit in action.line.units]
    return (
        are_running == sorted(are_running, reverse=True)
        and before.holder(action.role) in (None, action.node)
        and action.node not in before.marked("drained")
        and action.role not in before.marked("paused")
        and not machine.broken & action.line.members
        and machine.planned_failure != LATE
    )


def setting_of(option: str) -> str:
    """The same name for those options of `polity join` that replace each other."""
    return option.replace("--no-", "--").partition("=")[0]


def may_change(action: Action, kind: str, name: str, *, was_set: bool) -> bool:
    """Whether this action may change one of the settings that `checkers.py` compares."""
    verb = action.verb
    is_named = action.role in ("", name)
    match kind:
        case "service" | "job":
            names = [f"{role} on {action.node}" for role in (action.role, action.target)]
            return verb in (f"{kind} add", f"{kind} remove") and name in names
        case "option":
            return bool(action.target) and name == f"{setting_of(action.target)} on {action.node}"
        case "electorate":
            return name == "rule" and verb == "voters rule"
        case "pinned":
            return is_named and verb in ("pin", "unpin", "service unblock")
        case "paused" if name == SECOND_SEAT:  # it shows while the first seat is not paused
            return action.role == POOL and verb in ("pause", "resume")
        case "paused" if was_set:
            return is_named and verb in ("resume", "pin")
        case "paused":
            return is_named and verb in ("pause", "unpin", "service unblock")
        case "drained":
            return action.target == name and verb in ("drain", "undrain")
        case "holder":
            return is_named and verb in ("elect", "resign", "recall", "transfer", "pause", "drain")
    raise ValueError(kind)
