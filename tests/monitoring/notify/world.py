"""Voters with the shipped `Notifier` on a simulated clock. A test says what the status shows."""

from collections import Counter
from random import Random

from polity_cli.core.config.notify import NotifySettings
from polity_cli.monitoring.notify.journal import IncidentKind, Journal, incidents_in
from polity_cli.monitoring.notify.message import compose
from polity_cli.monitoring.notify.notifier import ROUND_S, Notifier
from polity_cli.monitoring.notify.snapshot import Moment, StatusSnapshot
from polity_cli.monitoring.status.work import Level, Problem, Work
from polity_cli.system import clock
from tests.proofs.simulator.source import source_with

SETTINGS = NotifySettings()
EPOCH = 1_800_000_000
_DELIVERY_S = 3.0


def error(kind="down", role="web", node=None):
    return Problem(Level.ERROR, kind, role, f"{role or node} is {kind}", "`polity log`", node)


def warning(kind="no_spare", role=None, node=None):
    return error(kind, role, node)._replace(level=Level.WARNING)


class World:
    """`mute` nodes cannot deliver, and `cut` nodes reach only each other. `hung` nodes read no status.

    `hooks` vote, but have no agent.
    """

    def __init__(self, seed=0, size=3):
        self.rng = Random(seed)
        clock.source = source_with(uniform=self.rng.uniform)
        self.names = [f"n{number + 1}" for number in range(size)]
        self.now_s, self.questions, self.looks, self.tries = 0.0, 0, 0, 0
        self.snapshot = StatusSnapshot(Work(), voters=size)
        self.mute, self.cut, self.hung = set(), set(), set()
        self.hooks = set()
        self.skew_s = dict.fromkeys(self.names, 0)
        self.pause_s = 0.0
        self.messages, self.up, self._disks, self._sending = [], {}, {}, {}
        self._boots = Counter()
        self.start(*self.names)
        self.run(10)

    @property
    def leader(self):
        (name,) = (name for name, it in self.up.items() if it.state.leads)
        return name

    @property
    def told(self):
        """The labels of each message."""
        heads = ([line for line in it.text.split("\n") if line[0] == "["] for it in self.messages)
        return [" ".join(line.split()[1] for line in lines) for lines in heads]

    def start(self, *names):
        for name in names:
            self.up[name] = Notifier(name, SETTINGS.warn_after_s, f"boot {self._boots[name]}")
            self.up[name].restore(Journal(incidents_in(self._disks.get(name))))

    def boot(self, *names):
        """Like `start`, which only restarts the agents."""
        self._boots.update(names)
        self.start(*names)

    def kill(self, *names):
        for name in names:
            self._disks[name] = self.up.pop(name).journal.data()
            self._sending.pop(name, None)

    def show(self, seconds, *problems, services=(), jobs=(), **more):
        self.snapshot = StatusSnapshot(Work(problems, services, jobs), voters=len(self.names), **more)
        return self.run(seconds)

    def run(self, seconds):
        for _ in range(round(seconds / ROUND_S)):
            self.now_s += ROUND_S
            rounds = [self._round(*item) for item in self.up.items()]
            while rounds:  # the steps of the nodes interleave at random
                if next(chosen := self.rng.choice(rounds), "over"):
                    rounds.remove(chosen)
        return self.told

    def _round(self, name, notifier):
        if name in self._sending and self.now_s >= self._sending[name][0]:
            _, batch, message = self._sending.pop(name)
            self.tries += 1
            if name in self.mute:
                notifier.failed("refused", self.pause_s, self.now_s)
            else:
                self.messages.append(message)
                notifier.delivered(batch)
        yield from self._ask(name, notifier)
        if notifier.reads_status:
            self.looks += 1
            is_blind = name in self.hung or 2 * len(self._reached(name) | self.hooks) <= len(self.names)
            snapshot = (
                StatusSnapshot(obstacle=error(IncidentKind.NO_QUORUM, None, name))
                if is_blind
                else self.snapshot
            )
            notifier.see(snapshot, Moment(self.now_s, EPOCH + int(self.now_s) + self.skew_s[name]))
        if notifier.claim(self.now_s):
            yield from self._ask(name, notifier)
            if batch := notifier.batch(self.now_s):
                message = compose(batch, notifier.journal.open, SETTINGS, name)
                self._sending[name] = self.now_s + _DELIVERY_S, batch, message

    def _reached(self, name):
        return {it for it in self.up if (it in self.cut) == (name in self.cut)}

    def _ask(self, name, notifier):
        yield
        asked = notifier.whom_to_ask(self.names)
        self.questions += len(asked)
        others = {it: self.up[it] for it in asked if it in self._reached(name)}
        states = {node: it.state for node, it in others.items()}
        journals = [it.journal for it in others.values() if it.journal.digest != notifier.journal.digest]
        yield
        incidents = [it for journal in journals for it in journal]
        notifier.hear(states, incidents, asked_all=len(asked) == len(self.names) - 1)
