"""Gives the simulated agents the shipped board and inspector, and disks that fill up or hang."""

from contextlib import ExitStack

from polity_cli.core.client.client import Client
from polity_cli.core.transport.questions import QUESTION, decode, encode
from polity_cli.core.voter.database import LedgerDb
from polity_cli.errors import BadConfiguration, LedgerError
from polity_cli.monitoring.reports import inspector
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.run.halts import halt_topics
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.system.stop import Stop
from tests.proofs.simulation.runs.process import Process, current

_WAY_S = 0.002


class Reporting:
    """`full` and `misconfigured` are sets of nodes. `added` has the jobs of `polity job add`, by node."""

    def __init__(self, environment):
        self.full, self.misconfigured, self.added = set(), set(), {}
        self.boards = {}
        self._environment = environment
        self._net = environment.net

    def set_up(self, patch):
        here, commit, write = self._environment.machines.here, LedgerDb.commit, RunLock.write

        def commit_unless_full(db):
            if here() in self.full and db.has_changed and not db.is_in_group:
                raise LedgerError("database or disk is full")
            commit(db)

        def write_run_file(lock, role, term):
            if here() in self.full:
                raise BadConfiguration("No space left on device")
            while not term and self.is_hung(here()):
                current().sleep(1.0)
            write(lock, role, term)

        patch.setattr(LedgerDb, "commit", commit_unless_full)
        patch.setattr(RunLock, "write", write_run_file)
        patch.setattr(inspector, "space_of", lambda _: (0 if here() in self.full else 1 << 33, 1 << 34))
        patch.setattr(Client.dialer, "has_reports", True)
        patch.setattr(Client.dialer, "report_link", lambda agent, node: _RunLink(self.boards, node))
        patch.setattr(Client.dialer, "ask_agents", self._ask)
        patch.setattr(Client.dialer, "is_disk_hung", lambda settings, limit_s: self.is_hung(here()))

    def is_hung(self, node):
        return bool(self._net.hosts[node].disk.commit_s)

    def start(self, node):
        """Returns the inspector's thread. The board ends with it."""
        report_store, settings = ReportStore(), self._environment.settings(node)
        self.boards[node] = report_store

        def load():
            if node in self.misconfigured:
                raise BadConfiguration("a typo")
            return settings

        made = inspector.Inspector(report_store, settings, node, load, lambda: self.added.get(node, ()))
        return Process(
            self._net, f"inspector of {node}", node, lambda: made.run(Stop()), lambda: self.boards.pop(node)
        )

    def _ask(self, settings, serf, agent, nodes, message, deadline):
        body, answers = decode(message.removeprefix(QUESTION)), []

        def answer(_):
            for node in sorted(self.boards.keys() & set(nodes)):
                self._environment.machines.answering = node
                topics = self.boards[node].topics | halt_topics(self._environment.settings(node), node)
                if topic := topics.get(body["topic"]):  # an agent does not answer about any other
                    answers.append((node, decode(encode(topic.answer(body)))))

        self._net.call_at(self._net.now_s + _WAY_S, answer)
        back_s = self._net.now_s + 2 * _WAY_S
        while self._net.now_s < back_s:
            current().sleep_until(back_s)
        yield from answers
        if not all(map(self._net.is_up, nodes)):
            current().sleep(deadline.left_s())


class _RunLink:
    """A run's connection to the board. It is listed among the run's threads, so that it ends with a kill."""

    def __init__(self, boards, node):
        self._boards, self._node, self._report_store = boards, node, boards.get(node)
        self._replies, self._ends = [], ExitStack()
        self._send_report = self._report_store and self._ends.enter_context(self._report_store.connection())
        self._listener = None
        current().threads.append(self)

    @property
    def is_open(self):
        return self._report_store is not None and self._boards.get(self._node) is self._report_store

    def ask(self, data, nodes):
        self._send_report(decode(data.removeprefix(QUESTION)), self._on_reply)

    def _on_reply(self, reply):
        self._replies.append(reply)
        if self._listener is not None:
            self._listener.wake()

    def next(self):
        return (1, self._node, encode(self._replies.pop(0))) if self._replies else None

    def close(self):
        self._report_store = None
        self._ends.close()

    kill = hang_up = close

    def fileno(self):
        return -1

    def wait(self, timeout_s):
        """Sleep in short steps, because nothing announces the end of the agent here."""
        if not self._replies:
            self._listener = current()
            current().sleep(min(timeout_s, 3.0))
            self._listener = None

    def close_if_broken(self):
        pass
