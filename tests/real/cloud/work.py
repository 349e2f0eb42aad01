"""The jobs and locks of a group. Files show which commands really ran, whatever polity reports."""

import shlex
from contextlib import contextmanager

from polity_cli.devcluster.children import alive
from tests.real.cloud import checkers
from tests.real.cloud.checkers import OVERLAP, Violation, successes

JOBS = ("backup", "export")
LOCK = "migration"
_FAILURE = 42
_LEASE = "--lease 10"


def _line(group, role, script, *, waits=1):
    command = f"sh -c {shlex.quote(script)}"
    if role in JOBS:
        return f"run {role} {_LEASE} --slot-id {next(group.slots)} -- {command}"
    wait_s = waits * group.limit_s
    witness = shlex.quote(str(group.fleet.folder / "lock"))
    return f"run {role} {_LEASE} --wait-for {wait_s} -- flock -n -E {OVERLAP} {witness} {command}"


def run_job(group, job, *, fails):
    instance = group.pick()
    code = _FAILURE if fails else 0
    for attempt in group.attempts(f"F7: {job} does not run"):
        answer = attempt.seen = group.fleet.run(instance, _line(group, job, f"exit {code}"))
        if answer.code == code:
            break
    _record_result(group, job, has_failed=fails)


def _record_result(group, job, *, has_failed):
    """Wait until the status shows a result, which after a crash takes a lease. From then on it must stay."""
    group.wait_until(
        lambda: all(
            (job in checkers.failed_jobs_in(group.status(member))) == has_failed for member in group.members
        ),
        f"F6: the status does not show that {job} has {'failed' if has_failed else 'succeeded'}",
    )
    group.history.record_job(job, has_failed=has_failed)


def compete_for_lock(group):
    for attempt in group.attempts("F7: no node gets the lock"):
        answers = group.fleet.run_on_all(
            group.members[-3:], _line(group, LOCK, "echo $POLITY_TERM; sleep 0.2")
        )
        attempt.seen = answers[0]
        checkers.check_no_overlap(answers)
        group.history.check_terms(LOCK, [(int(won.stdout), won.node) for won in successes(answers)])
        group.history.end_term(LOCK)
        if successes(answers):
            return


class LongCommand:
    """A job or a lock that runs on an instance until it is finished or interrupted."""

    def __init__(self, group, instance, role):
        self._group = group
        self._role = role
        self._marker = group.fleet.folder / f"running-{next(group.slots)}"
        marker = shlex.quote(str(self._marker))
        script = f"touch {marker}; while [ -e {marker} ]; do sleep 0.3; done"
        group.history.forget_job(role)
        self.process = None
        for _ in group.attempts(f"F7: {role} does not start on {instance.name}"):
            if self._marker.exists():
                break
            if self.process is None or not alive(self.process):
                self.process = group.fleet.spawn(instance, _line(group, role, script))

    def let_exit(self):
        """Let the command exit, and return the exit status of `polity run`."""
        self._marker.unlink()
        self._group.wait_until(lambda: not alive(self.process), f"F10: {self._role} does not exit")
        return self.process.wait()

    def finish(self):
        """Like `let_exit`, but also expect a job's result in the status."""
        code = self.let_exit()
        if self._role in JOBS:
            _record_result(self._group, self._role, has_failed=code != 0)
        return code

    def check_interrupted(self):
        if self._role in JOBS:
            _record_result(self._group, self._role, has_failed=True)
        else:
            compete_for_lock(self._group)


@contextmanager
def work_through_rescue(group, survivors, holders):
    """Keep a job and a lock running on some of `holders`, and waiters on survivors, during the block."""
    fleet = group.fleet
    role = group.rng.choice(JOBS)
    job = LongCommand(group, group.rng.choice(holders), role)
    lock = LongCommand(group, group.rng.choice(holders), LOCK)
    # The outage, the rescue and the old leases may each take up to the limit.
    waiters = {
        each.name: fleet.spawn(each, _line(group, LOCK, "sleep 0.2", waits=3)) for each in survivors[:2]
    }
    group.repeat(
        survivors[0],
        f"who {LOCK} --json",
        "F7: no waiter joins the queue",
        lambda answer: waiters.keys() <= {answer.json.get("holder"), *(answer.json.get("waiting") or ())},
    )
    yield
    job.let_exit()
    lock.let_exit()
    group.wait_until(lambda: not any(map(alive, waiters.values())), "F7: a waiter does not get the lock")
    for name, waiter in waiters.items():
        if code := waiter.wait():
            raise Violation(f"F7: the waiter on {name} exits with {code}")
    run_job(group, role, fails=True)
