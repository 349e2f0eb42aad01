"""The thread that answers direct messages: what shares a commit, and what waits for none."""

import asyncio
import threading

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.exchange import answering
from polity_cli.core.transport.exchange.answering import VoterThread
from polity_cli.core.wire import codec
from tests.core.transport.exchange.messages import READ
from tests.proofs.simulator.source import replace_source

NEWS = codec.encode(m.Announce(b"polity-1", 1, "job", ZERO, VACANT))


class Voter:
    def __init__(self):
        self.groups, self.started, self.disk = [], threading.Event(), threading.Event()

    def answer_all(self, messages, reply_bytes):
        self.groups.append(list(messages))
        self.started.set()
        assert self.disk.wait(20)
        return list(messages)


def ask(thread, message):
    answer = asyncio.get_running_loop().create_future()
    thread.ask(message, answer.set_result)
    return answer


def test_messages_that_arrive_during_a_commit_share_the_next_and_too_many_are_dropped():
    async def check():
        voter = Voter()
        thread = VoterThread("voter", lambda: voter, per_commit=10, most_queued=3)
        answers = [ask(thread, b"first")]
        await asyncio.to_thread(voter.started.wait, 20)
        answers += [ask(thread, b"%d" % number) for number in range(4)]
        assert [answer.done() for answer in answers] == [False] * 4 + [True]
        voter.disk.set()
        assert await asyncio.gather(*answers) == [b"first", b"0", b"1", b"2", b""]
        assert voter.groups == [[b"first"], [b"0", b"1", b"2"]]
        thread.stop()

    asyncio.run(check())


def test_an_announcement_waits_for_the_next_write_but_not_for_ever(monkeypatch):
    async def check():
        voter = Voter()
        voter.disk.set()
        thread = VoterThread("voter", lambda: voter, per_commit=10, most_queued=10)
        monkeypatch.setattr(answering, "_ANNOUNCEMENT_DELAY_S", 60)
        for message in (NEWS, READ, b"write"):
            await ask(thread, message)
        assert voter.groups == [[READ], [NEWS, b"write"]]
        monkeypatch.setattr(answering, "_ANNOUNCEMENT_DELAY_S", 0.01)
        voter.started.clear()
        await ask(thread, NEWS)
        assert await asyncio.to_thread(voter.started.wait, 20)
        thread.stop()

    asyncio.run(check())


def test_long_messages_do_not_pile_up_while_the_disk_hangs():
    async def check():
        voter = Voter()
        thread = VoterThread("voter", lambda: voter, per_commit=1, most_queued=100)
        answers = [ask(thread, bytes(8 << 20)) for _ in range(10)]
        assert sum(answer.done() for answer in answers) >= 5
        voter.disk.set()
        await asyncio.gather(*answers)
        assert await ask(thread, b"later") == b"later"
        thread.stop()

    asyncio.run(check())


def test_after_a_long_wait_queries_are_dropped_but_votes_are_not(monkeypatch):
    async def check():
        voter = Voter()
        thread = VoterThread("voter", lambda: voter, per_commit=10, most_queued=10)
        replace_source(monkeypatch, monotonic=lambda: 0.0)
        ask(thread, b"first")
        await asyncio.to_thread(voter.started.wait, 20)
        answers = [ask(thread, READ), ask(thread, b"vote")]
        replace_source(monkeypatch, monotonic=lambda: 6.0)
        answers.append(ask(thread, READ))
        voter.disk.set()
        assert await asyncio.gather(*answers) == [b"", b"vote", READ]
        thread.stop()

    asyncio.run(check())


@pytest.mark.parametrize(("read_s", "answers"), [(0.0, [READ] * 3), (0.1, [READ, b"", b""])])
def test_a_read_is_dropped_early_only_if_the_reads_themselves_are_slow(monkeypatch, read_s, answers):
    class SlowVoter(Voter):
        def answer_all(self, messages, reply_bytes):
            answered = super().answer_all(messages, reply_bytes)
            now_s[0] += read_s if messages == [READ] else 4.5
            return answered

    async def check():
        voter = SlowVoter()
        thread = VoterThread("voter", lambda: voter, per_commit=10, most_queued=10)
        ask(thread, b"vote")
        await asyncio.to_thread(voter.started.wait, 20)
        reads = [ask(thread, READ) for _ in range(3)]
        voter.disk.set()
        assert await asyncio.gather(*reads) == answers
        thread.stop()

    now_s = [0.0]
    replace_source(monkeypatch, monotonic=lambda: now_s[0])
    asyncio.run(check())
