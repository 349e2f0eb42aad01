"""What the manual says of each action: what exit code 0 promises, what may stop, and what may change."""

from tests.samples.outages.steps import Action, Result
from tests.samples.outages.view import ELECTED, MOUNT, ROLES, Line, View

OUTAGES = ("cut", "cut unseen", "pull plug", "shut down", "reboot", "reset")
_MOVES = ("drain", "rebalance", "transfer")


def is_refusal(result: Result, before: View) -> bool:
    """Whether a command has said no. One that ran out of time, or met a failing start, may be half done."""
    action = result.action
    if not action.is_polity or result.exit_code not in (2, 3, 4, 5, 8):
        return False
    if result.exit_code == 3 and result.seconds >= action.timeout_s:
        return False
    if action.verb in _MOVES and result.exit_code == 3:
        return not any(map(before.may_fail, [action.role] if action.role else ROLES))
    if action.verb == "service add" and result.exit_code == 8:
        return not any(words in result.output for words in ("is tied to", "the new line is written"))
    return True


def may_end_halfway(result: Result) -> bool:
    """Whether another action may have crossed this one after a move, which then stays."""
    action = result.action
    return result.exit_code == 3 and (action.verb in ("drain", "rebalance") or "--until-up" in action.words)


def keeps_promise(result: Result, before: View, after: View) -> bool:
    """Whether all holds that exit code 0 would mean."""
    action = result.action
    verb, node, words, role, target = action
    at_exit = after._replace(machines=result.machines)
    here = result.machines[node]
    match verb:
        case "service add":
            return _is_added(action, before, after)
        case "service remove":
            earlier = before.machines[node]
            kept = earlier.work(role) if "--keep-running" in words else set()
            members = earlier.members(role)
            return role not in here.ties and members & set(here.running) == kept
        case "service unblock":
            return not after.has_problem(role, "blocked")
        case "pin" if role:
            return _is_pinned(action, before, after)
        case "pin":
            running = {role for role in ROLES if before.runs(role) and after.runs(role)}
            return running <= set(after.marked("pinned"))
        case "unpin":
            return role not in after.marked("pinned") if role else not after.marked("pinned")
        case "pause":
            return role in after.marked("paused") and not at_exit.working(role)
        case "resume":
            return role not in after.marked("paused")
        case "drain":
            moved = [role for role in ROLES if before.machines[target].runs(role)]
            are_up = "--force" in words or all(map(at_exit.runs, moved))
            is_empty = not any(map(result.machines[target].work, ROLES))
            return target in after.marked("drained") and is_empty and are_up
        case "undrain":
            return target not in after.marked("drained")
        case "transfer" if "--until-up" in words and role != ELECTED:
            return result.machines[target].runs(role)
        case "transfer":
            return after.holder(role) == target or after.may_fail(role) or target not in after.connected
        case "recall" | "resign" if role == ELECTED:
            return after.holder(role) is None
        case "recall" | "resign":
            return not _processes(before, role) & _processes(after, role)
        case "forget":
            return not after.row(role) or bool(after.having(role))
        case "elect":
            return after.holder(role) == node
        case "job add":
            schedule = next(word for word in words if word.startswith("--at="))
            return schedule in here.jobs.get(role, "")
        case "job remove":
            return role not in here.jobs
        case "job run":
            return here.job_runs.count(role) > before.machines[node].job_runs.count(role)
        case "voters add" | "voters replace":
            return target in after.voters
        case "start untied":
            return target in here.running
    return True


def _is_added(action: Action, before: View, after: View) -> bool:
    here = after.machines[action.node]
    dropped = before.machines[action.node].members(action.role) - action.line.members
    if here.ties.get(action.role) != action.line or dropped & here.loose:
        return False
    if after.has_quorum and after.holder(action.role) == action.node and action.node in after.connected:
        return set(after.row(action.role)["members"]) == action.line.members
    return True


def _is_pinned(action: Action, before: View, after: View) -> bool:
    """No paused service starts. The holder has the disk, unless it was unmounted under an earlier pin."""
    holder = after.holder(action.role)
    if action.role not in after.marked("pinned") or not holder or action.target not in ("", holder):
        return False
    machine = after.machines[holder]
    if action.role in before.marked("paused") and _processes(after, action.role):
        return False
    lacks_disk = MOUNT in machine.members(action.role) and MOUNT not in machine.running
    return not lacks_disk or action.role in before.marked("pinned")


def _processes(view: View, role: str) -> set[int]:
    return {
        machine.running[member]
        for machine in view.machines.values()
        for member in machine.work(role)
        if member.endswith(".service")
    }


def may_stop(action: Action, before: View, node: str, member: str) -> bool:
    """Whether this action may end a member that runs on a node."""
    machine = before.machines[node]
    role = next((role for role in machine.ties if member in machine.members(role)), None)
    is_here = action.node == node
    is_named = action.role == role
    can_move = role is not None and role not in before.marked("pinned")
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
        case "rebalance":
            return can_move
        case "unpin":  # it may return to a pause, or find that the members run out of their order
            return action.role in ("", role) and (
                role in before.suspended or (role is not None and not machine.runs(role))
            )
        case "reconnect" | "boot":
            return role in before.unheard
        case "stop" | "restart" | "crash" | "kill supervisor":
            return is_here and is_named
        case "cut" | "cut unseen" | "kill agent":
            return can_move and (is_here or is_quorum_at_stake)
        case "pull plug" | "shut down" | "reboot" | "reset":
            return is_here or (can_move and is_quorum_at_stake)
    return False


def _stopped_by_add(action: Action, before: View) -> set[str]:
    """See "Changing a service" in docs/services.md."""
    machine = before.machines[action.node]
    new = action.line
    old = machine.ties.get(action.role)
    if old is None:
        return set() if _can_adopt(action, before) else new.members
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
    )


def may_change(action: Action, kind: str, name: str, *, was_set: bool) -> bool:
    """Whether this action may change one of the settings that `judges.py` compares."""
    verb = action.verb
    is_named = action.role in ("", name)
    match kind:
        case "service" | "job":
            return verb in (f"{kind} add", f"{kind} remove") and name == f"{action.role} on {action.node}"
        case "pinned":
            return is_named and verb in ("pin", "unpin", "service unblock")
        case "paused" if was_set:
            return is_named and verb in ("resume", "recall", "transfer", "pin")
        case "paused":
            return is_named and verb in ("pause", "unpin", "service unblock")
        case "drained":
            return action.target == name and verb in ("drain", "undrain")
        case "holder":
            return is_named and verb in ("elect", "resign", "recall", "transfer", "pause", "drain")
    raise ValueError(kind)
