"""Checks what the commands of a `--vote` group have answered. This module does no I/O.

F1  a cron run has at most one winner, unless a node leaves during the run
F2  all nodes are in one cluster, which only one rescue or the loss of all disks replaces
F3  a role's terms rise, also through a rescue, and each has one holder
F4  elections resume by themselves or, after the loss of most voters, with the command that the error names
F5  no error recommends a rescue while most voters are running
F6  a job's failure stays in `polity status` until the job succeeds or is forgotten
F7  jobs and locks can run, the commands of a lock never overlap, and waiters outlast a rescue
F8  the group regains its quorum rule, and can lose a node again, or a zone if the nodes allow that
F9  `polity leave` succeeds if the vote can move, but not before the node's work has finished
F10 no command hangs or reports an internal error, and neither Serf nor an agent exits by itself
"""

import json
import re
from collections import Counter
from typing import NamedTuple

RESCUE = "voters rescue"
BOOTSTRAP_ALONE = "found --expect 1"
REFUSED = 3
OVERLAP = 99
"""The exit status of a lock's command that finds another one running."""


class Violation(AssertionError):
    """One of the properties does not hold. The text begins with its number."""


class Answer(NamedTuple):
    node: str
    code: int
    stdout: str = ""
    stderr: str = ""

    @property
    def json(self):
        return json.loads(self.stdout) if self.stdout.startswith("{") else {}

    def recommends(self, command):
        """Whether an error leads to this command as the next step, and not only as a possible cause."""
        pattern = f"(?<!have used )`polity {command}"
        if command == RESCUE:  # cron's mail leaves the command itself to `polity status`
            pattern += "|too many voters are gone"
        return self.code != 0 and bool(re.search(pattern, self.stdout + self.stderr))

    def __str__(self):
        error = " ".join(self.json.get(key) or "" for key in ("error", "hint")).strip()
        return f"{self.node} exits with {self.code}: {error or self.stderr.strip() or self.stdout.strip()}"


def successes(answers):
    return [answer for answer in answers if answer.code == 0]


def is_decided(answers):
    """Whether one node won a cron run, and cron would send no mail."""
    return len(successes(answers)) == 1 and all(answer.code in (0, REFUSED) for answer in answers)


def survives_any_zone(zones, quorum):
    """`zones` has the zone of each voter."""
    return len(zones) - max(Counter(zones).values()) >= quorum


def check_one_winner(answers):
    if len(winners := successes(answers)) > 1:
        raise Violation(f"F1: {' and '.join(winner.node for winner in winners)} won the same cron run")


def check_no_rescue_advice(answers):
    for answer in answers:
        if answer.recommends(RESCUE):
            raise Violation(f"F5: most voters are running, but {answer}")


def check_no_overlap(answers):
    for answer in answers:
        if answer.code == OVERLAP:
            raise Violation(f"F7: {answer.node} got the lock while another command was using it")


def check_no_crash(answer):
    if answer.code in (1, 2) or answer.code < 0:
        raise Violation(f"F10: {answer}")


class History:
    """What a group has decided since it started with empty disks."""

    def __init__(self):
        self.cluster = None
        self.rule = None
        self.predecessor = None
        """The cluster that the latest rescue has replaced."""
        self.failed_jobs = set()
        self.successful_jobs = set()
        self._failed_before_rescue = set()
        self._latest = {}
        """The highest term of each role, with its holder while that node may win it again."""

    def check_terms(self, role, wins):
        """Check and record the (term, node) pairs of concurrent elections."""
        for term, node in sorted(wins):
            latest, holder = self._latest.get(role, (0, None))
            if term < latest or (term == latest and node != holder):
                raise Violation(f"F3: {node} won {role} in term {term}, but term {latest} was already used")
            self._latest[role] = term, node

    def end_term(self, role):
        if role in self._latest:
            self._latest[role] = self._latest[role][0], None

    def check_cluster(self, cluster_by_node):
        for node, cluster in cluster_by_node.items():
            self.cluster = self.cluster or cluster
            if cluster != self.cluster:
                raise Violation(f"F2: {node} is in the cluster {cluster} instead of {self.cluster}")

    def check_rescues(self, answers):
        """Check and record the results of concurrent rescues."""
        rescued = successes(answers)
        if not rescued:
            raise Violation(f"F4: the error recommends a rescue, but {answers[0]}")
        if len(rescued) > 1:
            raise Violation(f"F2: {' and '.join(answer.node for answer in rescued)} each rescued the cluster")
        self.predecessor, self.cluster = self.cluster, rescued[0].json["polity"]
        for role in self._latest:
            self.end_term(role)
        self._failed_before_rescue, self.failed_jobs = self.failed_jobs, set()
        self.successful_jobs.clear()

    def record_job(self, job, *, has_failed):
        self.forget_job(job)
        (self.failed_jobs if has_failed else self.successful_jobs).add(job)

    def forget_job(self, job):
        for jobs in (self.failed_jobs, self.successful_jobs, self._failed_before_rescue):
            jobs.discard(job)

    def check_status(self, work):
        """Check the object `work` of `polity status --json`."""
        reported = {problem["role"] for problem in work["problems"]}
        failed = failed_jobs_in(work)
        # A rescue may lose a job altogether, or only its result, which then deserves a warning.
        rescued = self._failed_before_rescue & {job["role"] for job in work["jobs"]}
        if hidden := (self.failed_jobs - failed) | (rescued - reported):
            raise Violation(f"F6: {min(hidden)} has failed, but the status is: {work['headline']}")
        if outdated := self.successful_jobs & failed:
            raise Violation(f"F6: {min(outdated)} has succeeded, but the status shows it as failed")


def failed_jobs_in(work):
    return {problem["role"] for problem in work["problems"] if problem["kind"] in ("failed", "cut_off")}
