"""What exit code 0 of each command means, by the manual."""

from collections import Counter

from tests.real.hosts.outages.steps import Action, Result
from tests.real.hosts.outages.view import COLD, ELECTED, JOBS_WITH_DB, MOUNT, POOL, ROLES, View
from tests.real.hosts.outages.workload import LATE

_HTTP_PORT = 7380
_EPOCHS_OF_A_CHANGE = 2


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
            return role not in here.services and members & set(here.running) == kept
        case "service unblock":
            return not after.has_problem(role, "blocked")
        case "pin" if role:
            return _is_pinned(action, before, after) and _is_disk_claim_true(result, at_exit)
        case "pin":
            running = {role for role in ROLES if before.runs(role) and after.runs(role)}
            return running <= set(after.marked("pinned"))
        case "unpin":
            return role not in after.marked("pinned") if role else not after.marked("pinned")
        case "pause":
            return role in after.marked("paused") and not at_exit.working(role)
        case "resume":
            return not {role, f"{role}#2"}.intersection(after.marked("paused"))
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
            return _is_transferred(action, before, after)
        case "recall" | "resign" if role == ELECTED:
            return after.holder(role) is None
        case "recall" | "resign":
            return _has_ended_a_run(role, before, after)
        case "forget":
            return not after.row(role) or bool(after.having(role))
        case "elect":
            return after.holder(role) == node
        case "job add":
            schedule = next(word for word in words if word.startswith("--at="))
            return schedule in here.jobs.get(role, "")
        case "job remove":
            return role not in here.jobs
        case "job run" if role == COLD and not result.is_repeated:
            return _has_run(result, before) and _has_survived_backup(node, before, after)
        case "job run" | "run":
            return _has_run(result, before)
        case "service reload":
            return _are_supervisors_new(result)
        case "upgrade":
            return _are_supervisors_new(result) and result.at_exit.agent != result.at_start.agent
        case "rebalance":
            busy = {"db"} if "its job dump is running" in result.output else set()
            return all(_is_balanced(role, before, after) for role in set(ROLES) - busy)
        case "clear":
            hints = [it["hint"] for it in after.problems if it["role"] == role]
            is_out_of_reach = node not in after.connected or not after.has_quorum
            return is_out_of_reach or after.may_fail(role) or not any("polity clear" in it for it in hints)
        case "init" | "join":
            return _is_set_up(result, before, after)
        case "voters rescue":
            return _has_new_file(result, ".rescue-") and (bool(after.undissolved) or after.voters == {node})
        case "dissolve --yes":
            return _has_new_file(result, ".dissolved-") and after.has_quorum
        case "voters remove":  # the agents add a node again that has the tag
            epochs = after.status["electorate"]["epoch"] - before.status["electorate"]["epoch"]
            return target not in after.voters or epochs > _EPOCHS_OF_A_CHANGE
        case "voters rule":
            votes = next(word for word in words if word.startswith("--min-votes=")).partition("=")[2]
            return after.status["electorate"]["rule"].endswith(f"at least {votes}")
        case "voters sync":
            return all(it in after.voters for it in after.connected if "--vote" in after.machines[it].options)
        case "voters add" | "voters replace":
            return target in after.voters
        case "start untied":
            return target in here.running
    return True


def _is_added(action: Action, before: View, after: View) -> bool:
    here = after.machines[action.node]
    earlier = before.machines[action.node]
    if earlier.planned_failure == LATE and action.role in earlier.services:  # the supervisor rolls it back
        return here.services.get(action.role) == earlier.services[action.role]
    dropped = earlier.members(action.role) - action.line.members
    if here.services.get(action.role) != action.line or dropped & here.loose:
        return False
    if action.target in here.services:
        return False
    if after.has_quorum and after.holder(action.role) == action.node and action.node in after.connected:
        return set(after.row(action.role)["members"]) == action.line.members
    return True


def _is_pinned(action: Action, before: View, after: View) -> bool:
    """No paused service starts. The holder has the disk, unless it was unmounted under an earlier pin."""
    holder = after.holder(action.role)
    if (
        action.role not in after.marked("pinned")
        or not holder
        or action.target not in ("", *after.holders(action.role))
    ):
        return False
    machine = after.machines[holder]
    if action.role in before.marked("paused") and _processes(after, action.role):
        return False
    lacks_disk = MOUNT in machine.members(action.role) and MOUNT not in machine.running
    return not lacks_disk or action.role in before.marked("pinned")


def _is_disk_claim_true(result: Result, at_exit: View) -> bool:
    """With --on, the service is off unless the command has warned that it is running."""
    action = result.action
    is_implied = bool(action.target) and "is still running" not in result.output
    is_claimed = is_implied or "its service is not started" in result.output
    return not (is_claimed and _processes(at_exit, action.role))


def _processes(view: View, role: str) -> set[int]:
    return {
        machine.running[member]
        for machine in view.machines.values()
        for member in machine.work(role)
        if member.endswith(".service")
    }


def _is_transferred(action: Action, before: View, after: View) -> bool:
    """A target that cannot start the work may have lost the role again."""
    _, _, words, role, target = action
    if target in after.holders(role) or after.may_fail(role) or target not in after.connected:
        return True
    return (
        "--force" in words and target not in before.standbys(role) and _has_ended_a_run(role, before, after)
    )


def _has_ended_a_run(role: str, before: View, after: View) -> bool:
    """A command that names a role means its first seat."""
    return len(_processes(before, role) & _processes(after, role)) < before.seats(role)


def _has_run(result: Result, before: View) -> bool:
    _, node, _, role, _ = result.action
    return result.machines[node].job_runs.count(role) > before.machines[node].job_runs.count(role)


def _has_survived_backup(node: str, before: View, after: View) -> bool:
    """The disk stays mounted. After a job that leaves the service stopped, the node stands by."""
    earlier = before.machines[node]
    later = after.machines[node]
    if before.may_fail("db") or node in after.marked("drained"):
        return True
    if "restart" not in earlier.jobs.get(COLD, ""):
        return node in (after.holder("db"), *after.standbys("db"))
    return later.runs("db") and later.running.get(MOUNT) == earlier.running.get(MOUNT)


def _are_supervisors_new(result: Result) -> bool:
    old = {role for role, _ in result.at_start.supervisors & result.at_exit.supervisors}
    return result.action.role not in old if result.action.role else not old


def _is_set_up(result: Result, before: View, after: View) -> bool:
    """The node runs as its files say. Without a change, nothing has restarted."""
    _, node, _, _, option = result.action
    options = result.machines[node].options
    start, end = result.at_start, result.at_exit
    if option and option not in options:
        return False
    if options == before.machines[node].options and (start.agent, start.serf) != (end.agent, end.serf):
        return False
    ports = {int(it.rpartition(":")[2]) for it in options if it.startswith("--address")}
    if "--http" in options:
        ports.add(_HTTP_PORT)
    is_listed = node in after.voters or "--no-vote" in options
    return is_listed and ports <= end.ports and bool(end.agent)


def _has_new_file(result: Result, part: str) -> bool:
    return any(part in name for name in result.at_exit.state_files - result.at_start.state_files)


def _is_balanced(role: str, before: View, after: View) -> bool:
    """Whether no single move would bring this service home, or even the nodes out."""
    if not after.runs(role) or role in after.marked("pinned") or after.has_problem(role, "blocked"):
        return True
    holders = set(after.holders(role)).intersection(after.connected) - set(after.marked("drained"))
    targets = set(after.standbys(role)) - {*after.row(role)["unfit"], *before.row(role).get("unfit", ())}
    if role == "db":
        needed = [job for job in JOBS_WITH_DB if holders.intersection(after.having(job))]
        targets = targets.intersection(*map(after.having, needed))
    if role == POOL and len(after.holders(role)) > 1:
        targets = {node for node in targets if after.machines[node].services[role].values("--max")}
    lines = [after.machines[node].services[role] for node in after.having(role)]
    homes = {home for line in lines for home in line.values("--prefer")}
    if not holders or len(homes) > 1:
        return True
    if homes:
        return homes.isdisjoint(targets) or not all(line.values("--prefer") for line in lines)
    load = Counter(node for other in ROLES for node in after.holders(other))
    return all(load[holder] <= load[target] + 1 for holder in holders for target in targets)
