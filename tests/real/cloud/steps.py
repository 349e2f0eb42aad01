"""The events in the life of a group. They stay within the limits in the manual's autoscaling guide.

A step begins with a settled group of three to six instances, except for those in `BIRTHS`.
"""

import time
from collections import Counter

from polity_cli.devcluster.children import alive
from tests.real.cloud import checkers
from tests.real.cloud.checkers import BOOTSTRAP_ALONE, RESCUE, Violation
from tests.real.cloud.fleet import ZONES
from tests.real.cloud.work import JOBS, LOCK, LongCommand, compete_for_lock, run_job, work_through_rescue

STEPS = {}
WEIGHTS = {}
BIRTHS = ("first-failure", "scale-to-zero", "single")
_MAX_VOTERS = 5
_UNABLE_GRACE_S = 120


def step(weight=1):
    def register(function):
        name = function.__name__.replace("_", "-")
        STEPS[name], WEIGHTS[name] = function, weight
        return function

    return register


# New clusters


@step()
def first_failure(group):
    """A new group loses a node before its first election."""
    group.start_over(group.rng.randint(3, 5))
    group.wait_until_ready()
    group.fleet.terminate(group.pick())
    group.resume_elections()
    group.launch()


@step()
def scale_to_zero(group):
    """One instance is stopped, the others are terminated, and a new group starts."""
    if len(group.members) >= 3:
        group.park(group.pick())
    group.start_over(group.rng.randint(3, 6))


@step()
def single(group):
    """A new group has one instance. One or two more join, and all but one leave."""
    group.start_over(1)
    group.resume_elections(BOOTSTRAP_ALONE)
    run_job(group, JOBS[0], fails=True)
    group.launch(group.rng.randint(1, 2))
    group.settle()
    # Two instances never become ready, so give the agents time to add the second voter by mistake.
    for attempt in group.attempts("F4: the voter list does not settle"):
        if len(group.voters()) == len(group.members) or attempt.waited_s > 15:
            break
    scale_to_one(group)


# Planned changes


@step(2)
def scale(group):
    """The group grows or shrinks, to between three and six instances."""
    size = len(group.members)
    target = group.rng.choice([other for other in range(3, 7) if other != size])
    if target > size:
        group.launch(target - size)
    else:
        group.retire(*group.rng.sample(group.members, size - target))


@step()
def scale_to_one(group):
    """All but one leave. Unless the group began with one, their hooks fail and it needs a rescue."""
    leaving = group.rng.sample(group.members, len(group.members) - 1)
    if group.first_size == 1:
        group.retire(*leaving, timeout_s=20)  # the list shrinks only after most of this time
    else:
        staying = [instance for instance in group.members if instance not in leaving]
        with work_through_rescue(group, staying, staying):
            group.retire(*leaving, timeout_s=4, may_fail=True)
            group.resume_elections(RESCUE)


@step()
def refresh(group):
    """The three oldest instances are replaced one by one, with or without a termination hook."""
    has_hook = group.rng.random() < 0.5
    for old in group.members[:3]:
        group.launch(zone=old.zone)
        group.wait_until_ready()
        if has_hook:
            group.retire(old)
        else:
            group.fleet.terminate(old, is_orderly=True)


@step(2)
def blue_green(group):
    """Three new instances start, and all old ones leave at once."""
    blue = group.members
    group.launch(3)
    group.retire(*blue)


@step()
def blue_green_without_hook(group):
    """Three new instances start as spares, and all old ones shut down at once."""
    group.launch(max(0, _MAX_VOTERS - len(group.members)))
    group.wait_until(lambda: len(group.voters()) >= _MAX_VOTERS, "F8: the spares get no votes")
    blue = group.members
    green = group.launch(3)
    group.settle()
    if all(instance in group.voters() for instance in green):
        return  # they are in other zones than the old voters, so they have a quorum, and need no rescue
    with work_through_rescue(group, green, group.members):
        group.fleet.terminate(*blue, is_orderly=True)
        group.resume_elections(RESCUE)


# Failures


@step(2)
def crash(group):
    """An instance loses power, and is replaced. Its disk may return later."""
    group.park(group.pick())
    group.launch()


@step(2)
def reboot(group):
    """An instance returns at once under its name, with its disk or an empty one."""
    instance = group.pick()
    group.fleet.stop(instance, is_orderly=group.rng.random() < 0.5)
    if group.rng.random() < 0.5:
        group.fleet.erase_disk(instance)
    group.boot(instance)


@step()
def power_cycle(group):
    """All instances lose power, and return with their disks, possibly at new addresses."""
    instances = group.rng.sample(group.members, len(group.members))
    group.fleet.stop(*instances)
    if group.rng.random() < 0.5:
        for instance in instances:
            group.fleet.change_address(instance)
    group.boot(*instances)


@step()
def new_address(group):
    """The holder returns at a new address, which the others' Serf rejects for half a minute."""
    fleet, instance = group.fleet, group.holder
    fleet.stop(instance)
    # Serf exits if it joins while the others still list its name as alive at another address.
    group.wait_until(
        lambda: not any(instance.name in fleet.agents_seen_by(other) for other in fleet.running),
        "F4: Serf does not notice the failure",
    )
    fleet.change_address(instance)
    fleet.boot(instance)
    group.wait_until(lambda: instance.name in fleet.agents_seen_by(instance), "F4: the agent does not start")
    for _ in group.attempts("F4: Serf does not accept the new address"):
        checkers.check_no_rescue_advice(group.cron_run())
        if group.see_each_other(syncs=True):
            break


@step()
def zone_loss(group):
    """The zone with the most voters fails. Its instances return, or are replaced in another zone."""

    def size_of(zone):
        return sum(instance.zone == zone for instance in group.members)

    def is_spread():
        zones = [voter.zone for voter in group.voters()]
        return len(zones) >= _MAX_VOTERS and checkers.survives_any_zone(zones, len(zones) // 2 + 1)

    while sum(min(2, size_of(zone)) for zone in ZONES) < _MAX_VOTERS:
        group.launch(zone=min(ZONES, key=size_of))
    group.settle()
    group.wait_until(is_spread, "F8: the loss of one zone would end the quorum")
    [(fullest, _)] = Counter(voter.zone for voter in group.voters()).most_common(1)
    lost = [instance for instance in group.members if instance.zone == fullest]
    group.fleet.stop(*lost)
    group.resume_elections()
    if group.rng.random() < 0.5:
        group.boot(*lost)
    else:
        group.fleet.terminate(*lost)
        group.launch(2, zone=max(ZONES, key=size_of))


@step()
def majority_loss(group):
    """Most voters lose power during a job. New instances may start before the rescue."""
    voters = group.voters()
    first, *others = group.rng.sample(voters, len(voters) // 2 + 1)
    survivors = [instance for instance in group.members if instance not in (first, *others)]
    with work_through_rescue(group, survivors, voters):
        group.park(first)
        group.fleet.terminate(*others)
        group.launch(group.rng.randint(0, 2))
        group.resume_elections(RESCUE)
        # A spare may have just got a vote, so that the quorum has survived with dead voters on the list.
        group.launch(max(0, group.voter_list()["population"] - len(group.members)))


@step()
def only_a_non_voter(group):
    """Only a node without --vote survives, and a whole new group starts beside it."""
    old = group.members
    [survivor] = group.launch(votes=False)
    group.settle()
    with work_through_rescue(group, [survivor], group.members):
        group.fleet.terminate(*old)
        group.launch(max(3, group.first_size))
        group.resume_elections(RESCUE)
    group.settle()
    group.fleet.terminate(survivor, is_orderly=True)


@step(3)
def returning_disk(group):
    """A stopped instance starts again, with a ledger of this cluster, a rescued one or an unrelated one."""

    def is_reported_or_has_joined():  # a node also follows a series of rescues
        kinds = {problem["kind"] for problem in group.status(group.members[0])["problems"]}
        return "stale_node" in kinds or group.fleet.run(instance, "who report").code == 0

    if not group.parked:
        group.rng.choice((crash, scale_to_zero))(group)
        group.settle()
    (instance, cluster), group.parked = group.parked, None
    if cluster == group.history.cluster:
        group.boot(instance)
        return
    group.stale = instance
    group.boot(instance)
    group.launch()
    group.resume_elections(runs=3)
    if cluster == group.history.predecessor:
        group.repeat(instance, "who report", "F2: an old node does not follow the rescue")
    else:
        group.settle()
        group.wait_until(is_reported_or_has_joined, "F2: the status does not warn of the stale node")
        group.fleet.terminate(instance)
    group.stale = None


# Voters that cannot vote, although Serf shows them as alive


def _voter_with_a_spare(group):
    group.launch(max(0, _MAX_VOTERS + 1 - len(group.members)))
    group.wait_until(lambda: len(group.voters()) >= _MAX_VOTERS, "F8: the spares get no votes")
    if len(group.voters()) == len(group.members):
        group.launch()
    group.settle()
    return group.rng.choice(group.voters())


def _wait_for_swap(group, instance):
    """The cron line keeps working on all nodes, and a spare gets the vote."""
    size = len(group.voters())
    due_s = time.monotonic() + _UNABLE_GRACE_S
    while time.monotonic() < due_s:
        group.resume_elections()
        time.sleep(20)
    group.wait_until(lambda: instance not in group.voters(), f"F8: no spare replaces {instance.name}")
    if len(group.voters()) < size:
        raise Violation(f"F8: {instance.name} has lost its vote without a successor")


@step()
def killed_agent(group):
    """A voter's agent is killed, and restarts only after a spare has replaced it."""
    instance = _voter_with_a_spare(group)
    with group.fleet.killed_agent(instance):
        _wait_for_swap(group, instance)


@step()
def frozen_agent(group):
    """A voter's agent is suspended until a spare has replaced it."""
    instance = _voter_with_a_spare(group)
    with group.fleet.frozen_agent(instance):
        _wait_for_swap(group, instance)


@step()
def full_disk(group):
    """A voter's disk is full until a spare has replaced it. The instance is terminated later."""
    instance = _voter_with_a_spare(group)
    with group.fleet.small_disk(instance):
        group.settle()
        with group.fleet.full_disk(instance):
            _wait_for_swap(group, instance)
        group.settle()


# Jobs, locks and termination hooks


@step(3)
def job(group):
    """A job succeeds, fails, is interrupted by SIGTERM, or is forgotten after a failure."""
    role = group.rng.choice(JOBS)
    fate = group.rng.choice(("succeeds", "fails", "interrupted", "forgotten"))
    if fate == "interrupted":
        command = LongCommand(group, group.pick(), role)
        command.process.terminate()
        command.check_interrupted()
        return
    run_job(group, role, fails=fate != "succeeds")
    if fate == "forgotten":
        group.repeat(group.pick(), f"forget {role}", f"F6: {role} cannot be forgotten")
        group.history.record_job(role, has_failed=False)


@step(3)
def lock(group):
    """Three instances queue for a lock."""
    compete_for_lock(group)


def _start_hook(group, instance, *, only_drains=False):
    """Older hooks begin with `polity drain`."""
    command = "drain" if only_drains else "leave --drain"
    return group.fleet.spawn(instance, f"{command} --timeout {group.limit_s}")


@step()
def patient_hook(group):
    """A termination hook waits for a job or a lock."""
    instance = group.pick()
    group.launch()
    command = LongCommand(group, instance, group.rng.choice((*JOBS, LOCK)))
    hook = _start_hook(group, instance)
    time.sleep(group.rng.uniform(1, 6))
    if not alive(hook):
        raise Violation(f"F9: the hook exits with {hook.wait()} while work is running on {instance.name}")
    if code := command.finish():
        raise Violation(f"F9: the work on {instance.name} exits with {code} during the hook")
    group.wait_until(lambda: not alive(hook), f"F10: the hook hangs on {instance.name}")
    if code := hook.wait():
        raise Violation(f"F9: the hook exits with {code} on {instance.name}")
    group.fleet.terminate(instance)


@step(2)
def killed_hook(group):
    """An instance is terminated while its hook waits for a job or a lock, and is replaced."""
    instance = group.pick()
    command = LongCommand(group, instance, group.rng.choice((*JOBS, LOCK)))
    hook = _start_hook(group, instance, only_drains=group.rng.random() < 0.5)
    time.sleep(group.rng.uniform(0.2, 3))
    group.fleet.kill(hook)
    group.fleet.terminate(instance)
    group.launch()
    command.check_interrupted()
    group.wait_until_ready()
    # Otherwise a drained voter stays on the list for 15 minutes, as long as another one may fail.
    group.fleet.run(group.pick(), f"undrain {instance.name}")


@step()
def cancelled_hook(group):
    """A hook is killed and the termination is called off, so the operator restarts the agent."""
    instance = group.pick()
    hook = group.fleet.spawn(instance, "leave --drain")
    time.sleep(group.rng.uniform(0.2, 3))
    group.fleet.kill(hook)
    instance.node.kill_voter()
    instance.node.start_voter()
    group.repeat(instance, f"elect only-{instance.name}", "F4: a node that has stayed wins nothing")
