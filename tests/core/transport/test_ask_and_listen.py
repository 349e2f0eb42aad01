"""Sending a request over the connection to the local agent, and reading what comes back."""

import pytest

from polity_cli.core.transport import questions
from polity_cli.core.transport.agent_link import NOTICE, ask_and_listen, unread_replies
from polity_cli.doctor.direct import _ask_directly

NUMBER = 7
N1, N2 = (NUMBER, "n1", b"one"), (NUMBER, "n2", b"two")
N2_UNREACHABLE = (NUMBER, "n2", None)
N2_OVERDUE = (NOTICE, "n2", None)
HEARTBEAT = (NOTICE, "", None)
EARLIER = (NUMBER - 1, "n2", b"old")


class ScriptedLink:
    """A link that receives one message a second. It is also a deadline, 10 seconds away."""

    def __init__(self, *script):
        self.script = list(script)
        self.inbox, self.sent, self.waits_s = [], [], []
        self.is_open = True
        self.now_s = 0

    def left_s(self):
        return 10 - self.now_s

    def ask(self, data, nodes):
        self.sent.append((data, nodes))
        return NUMBER

    def wait(self, timeout_s):
        self.waits_s.append(timeout_s)
        if self.script:
            self.inbox.append(self.script.pop(0))
            self.now_s += 1
        else:
            self.now_s += timeout_s

    def next(self):
        return self.inbox.pop(0) if self.inbox else None

    def close(self):
        self.is_open = False


def ask(link, nodes=("n2", "n1")):
    return ask_and_listen(link, b"request", nodes, link.left_s)


def test_only_replies_to_earlier_requests_are_skipped():
    link = ScriptedLink(EARLIER, N1, N2_OVERDUE, N1, N2_UNREACHABLE)
    assert list(ask(link)) == [N1, N2_OVERDUE, N1, N2_UNREACHABLE]
    assert link.sent == [(b"request", ["n1", "n2"])]


def test_it_reads_before_waiting_and_waits_only_for_the_remaining_time():
    link = ScriptedLink(N2)
    link.inbox.append(N1)
    assert [link.now_s for _ in ask(link)] == [0, 1]
    assert link.waits_s == [10, 9]


@pytest.mark.parametrize("message", [HEARTBEAT, EARLIER])
def test_other_messages_do_not_extend_the_time_limit(message):
    link = ScriptedLink(*[message] * 20, N1)
    assert N1 not in ask(link)
    assert link.now_s == 10


def test_it_ends_when_the_link_closes():
    link = ScriptedLink(N1)
    for _ in ask(link):
        link.close()
    assert link.now_s == 1


@pytest.mark.parametrize(("nodes", "is_open"), [([], True), (["n1"], False)])
def test_nothing_is_sent_without_nodes_or_without_an_agent(nodes, is_open):
    link = ScriptedLink(N1)
    link.is_open = is_open
    assert (list(ask(link, nodes)), link.sent) == ([], [])


def test_unread_replies_never_waits_and_leaves_the_rest_for_the_next_call():
    link = ScriptedLink(N2)
    link.inbox += [N1, EARLIER, HEARTBEAT]
    assert next(unread_replies(link)) == N1
    assert list(unread_replies(link)) == [EARLIER, HEARTBEAT]
    assert link.waits_s == []


@pytest.mark.parametrize(
    ("script", "answered", "took_s"),
    [
        ([N1, N1, N2_OVERDUE, N2], ["n1", "n2"], 4),
        ([N2_UNREACHABLE, N1], ["n1"], 2),
        ([], [], 5),
        ([(NOTICE, "n1", None), N2_OVERDUE], [], 5),
        ([HEARTBEAT], [], 10),
        ([N1, N2_OVERDUE], ["n1"], 10),
    ],
)
def test_a_question_gets_the_full_time_only_while_the_agent_works(monkeypatch, script, answered, took_s):
    link = ScriptedLink(*script)
    monkeypatch.setattr(questions, "AgentLink", lambda *_, **__: link)
    replies = questions.send(None, dict, ["n1", "n2"], b"request", deadline=link)
    assert [node for node, _ in replies] == answered
    assert (link.now_s, link.is_open) == (took_s, False)


@pytest.mark.parametrize(("last", "answered"), [(N2, ["n1", "n2"]), (N2_UNREACHABLE, ["n1"])])
def test_doctor_waits_for_an_overdue_voter_until_the_agent_gives_up(last, answered):
    link = ScriptedLink(N1, N2_OVERDUE, last)
    assert list(_ask_directly(link, b"request", ["n1", "n2"])) == answered
    assert link.now_s == 3
