"""The routines of an autoscaling group, and the checks that follow each step."""

import itertools
import time
from dataclasses import dataclass
from random import Random

from tests.real.cloud import checkers
from tests.real.cloud.checkers import BOOTSTRAP_ALONE, RESCUE, History, Violation, successes
from tests.real.cloud.fleet import ZONES

CRON_LINE = "elect report --quiet --take-over --json"
_LONGEST_PAUSE_S = 2.0


@dataclass
class Attempt:
    waited_s: float
    seen: object = None
    """What to report if this attempt is the last."""


class Group:
    """`limit_s` is how long the operator waits for anything that should happen by itself."""

    def __init__(self, fleet, limit_s):
        self.fleet = fleet
        self.limit_s = limit_s
        self.rng = Random(0)
        self.history = History()
        self.holder = None
        self.first_size = 0
        """The number of instances that bootstrapped the cluster."""
        self.parked = None
        """A stopped instance that may return, and its cluster."""
        self.stale = None
        """A running instance with the ledger of an unrelated cluster. Its commands may fail."""
        self.slots = (f"{number:06}" for number in itertools.count(1))

    @property
    def members(self):
        return [instance for instance in self.fleet.running if instance is not self.stale]

    def attempts(self, complaint):
        """Iterate with growing pauses until the time is up. Then raise `complaint` as a Violation."""
        began_s = time.monotonic()
        while True:
            waited_s = time.monotonic() - began_s
            self.fleet.check_processes()
            yield (attempt := Attempt(waited_s))
            if waited_s > self.limit_s:
                seen = f": {attempt.seen}" if attempt.seen else ""
                raise Violation(f"{complaint} (after {waited_s:.0f} s){seen}")
            time.sleep(min(0.2 + waited_s / 4, _LONGEST_PAUSE_S))

    def wait_until(self, condition, complaint):
        for _ in self.attempts(complaint):
            if condition():
                return

    def repeat(self, instance, line, complaint, until=lambda answer: answer.code == 0):
        """Repeat a command until its answer is acceptable, and return that answer."""
        for attempt in self.attempts(complaint):
            answer = attempt.seen = self.fleet.run(instance, line)
            if until(answer):
                break
        return answer

    def pick(self):
        """Choose an instance, often the holder of the cron job."""
        instance = self.rng.choice(self.members)
        return self.holder if self.rng.random() < 0.3 and self.holder in self.members else instance

    # Scaling

    def start_over(self, size):
        """Scale to zero, and start instances with empty disks."""
        self.fleet.terminate(*self.fleet.running)
        self.history = History()
        self.first_size = size
        self.launch(size)

    def launch(self, count=1, *, zone=None, votes=True):
        zones = [zone or self.rng.choice(ZONES) for _ in range(count)]
        instances = [self.fleet.create(zone, self._options(zone) if votes else []) for zone in zones]
        self.boot(*instances)
        return instances

    def _options(self, zone):
        options = ["--vote", "--zone", zone]
        if self.first_size > 1:
            options += ["--expect", str(self.first_size)]
        return options

    def boot(self, *instances):
        self.fleet.boot(*instances)
        for attempt in self.attempts("F4: the agents do not appear in Serf"):
            if self.see_each_other(syncs=attempt.waited_s > 3):
                return

    def see_each_other(self, *, syncs):
        names = {instance.name for instance in self.fleet.running}
        behind = [other for other in self.fleet.running if not names <= self.fleet.agents_seen_by(other)]
        for instance in behind if syncs else ():
            self.fleet.sync_serf(instance)
        return not behind

    def park(self, instance):
        """Power an instance off, and keep its disk for a later step."""
        if self.parked:
            self.fleet.terminate(self.parked[0])
        self.fleet.stop(instance)
        self.parked = instance, self.history.cluster

    def retire(self, *instances, timeout_s=None, may_fail=False):
        """Run the termination hook on these instances at once, beside a cron run, and terminate them."""
        drains = self.rng.random() < 0.5
        line = f"leave {'--drain ' * drains}--timeout {timeout_s or self.limit_s}"
        hooks = self.fleet.submit(instances, line)
        self.cron_run(during_leave=True)
        for answer in [hook.result() for hook in hooks]:
            if answer.code != 0 and not may_fail:
                raise Violation(f"F9: the vote can move, but {answer}")
        self.fleet.terminate(*instances, is_orderly=self.rng.random() < 0.5)

    # Elections

    def cron_run(self, *, during_leave=False):
        """Run the cron line on all instances at once, and return the members' answers."""
        instances = list(self.fleet.running)
        answers = self.fleet.run_on_all(instances, CRON_LINE)
        if not during_leave:  # a holder may win, and release the role in time for the next candidate
            checkers.check_one_winner(answers)
        self.history.check_terms("report", [(won.json["term"], won.node) for won in successes(answers)])
        by_instance = dict(zip(instances, answers, strict=True))
        self.holder = next((instance for instance in instances if by_instance[instance].code == 0), None)
        return [by_instance[instance] for instance in self.members]

    def resume_elections(self, remedy=None, *, runs=1):
        """Wait for `runs` good cron runs in a row. Run the command `remedy` once if an error names it."""
        may_advise_rescue = remedy == RESCUE
        good_runs = 0
        for attempt in self.attempts("F4: elections do not resume"):
            answers = self.cron_run()
            attempt.seen = max(answers, key=lambda answer: answer.code)
            if not may_advise_rescue:
                checkers.check_no_rescue_advice(answers)
            good_runs = good_runs + 1 if checkers.is_decided(answers) else 0
            if good_runs == runs:
                return
            if advised := {answer.node for answer in answers if remedy and answer.recommends(remedy)}:
                self._apply(remedy, [instance for instance in self.members if instance.name in advised])
                remedy = None

    def _apply(self, remedy, instances):
        if remedy == BOOTSTRAP_ALONE:
            self.fleet.run(instances[0], remedy)
            return
        voting = [instance for instance in instances if instance.options] or instances
        chosen = self.rng.sample(voting, self.rng.randint(1, len(voting)))
        line = f"{RESCUE} --i-know-that-decisions-may-be-lost --json"
        self.history.check_rescues(self.fleet.run_on_all(chosen, line))

    # The state of the cluster

    def voter_list(self, instance=None):
        def has_quorum(answer):
            return answer.json.get("has_quorum") and not answer.json["is_changing"]

        return self.repeat(instance or self.members[0], "voters --json", "F4: no quorum", has_quorum).json

    def voters(self):
        """Return the voters, as soon as all of them are running."""
        for attempt in self.attempts("F8: the voters include a terminated node"):
            names = {voter["node"] for voter in self.voter_list()["voters"] if voter["enrolled"]}
            attempt.seen = sorted(names)
            voters = [instance for instance in self.members if instance.name in names]
            if len(voters) == len(names):
                break
        return voters

    def status(self, instance):
        answer = self.repeat(instance, "status --json", "F4: no status", lambda it: it.json.get("work"))
        return answer.json["work"]

    def wait_until_ready(self):
        if len(self.members) >= 3:
            self.repeat(self.members[-1], "voters --ready --wait", "F8: the group is not ready")

    def settle(self):
        """Check everything that must hold between two steps."""
        self.resume_elections()
        self.wait_until_ready()
        self.history.check_cluster(
            {member.name: self.voter_list(member)["polity"] for member in self.members}
        )
        rule = self.history.rule = self.history.rule or self.voter_list()["rule"]
        if self.history.predecessor and len(self.members) >= 3:
            self.wait_until(lambda: self.voter_list()["rule"] == rule, "F8: the quorum rule does not return")
        self.history.check_status(self.status(self.rng.choice(self.members)))
