"""The beats of an agent on a real ledger, without threads, and a machine whose clock the test moves."""

from contextlib import closing

from polity_cli.core.consensus import messages as m
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.wire import codec
from tests.core.voter.voters import ATTEMPT, POLITY
from tests.proofs.simulator.source import replace_source
from tests.support.ledgers import open_ledger


class Agent:
    """An agent's beats, without the thread. `ledger` answers as the agent does."""

    def __init__(self, path, opened):
        self.ended = []
        self.voter = HeartbeatVoter(self.ended.append)
        self.ledger, self.writer, reader = (opened.enter_context(closing(open_ledger(path))) for _ in "123")
        self.ledger.memory = self.voter.memory
        self.voter.adopt(self.writer, reader)

    def heartbeat(self, *asked, epoch=1):
        return verdicts(self.voter, *asked, epoch=epoch)

    def save_due(self, **options):
        return self.voter.save_due(self.writer, **options)

    def keep(self, *asked, epoch=1):
        self.heartbeat(*asked, epoch=epoch)
        self.save_due()
        assert all(self.heartbeat(*asked, epoch=epoch))


def verdicts(voter, *asked, epoch=1):
    data = voter.answer(codec.encode(m.Beat(ATTEMPT, POLITY, epoch, asked)))
    return [bool(kept) for kept in codec.decode_reply(data).kept] if data else []


class Machine:
    def __init__(self, monkeypatch):
        self.now_s, self.boot = 1000.0, "first"
        replace_source(monkeypatch, boottime_s=lambda: self.now_s, boot_id=lambda: self.boot)
