"""`polity doctor` on this node's own voter: missing, busy, or without a ledger."""

import socket

import pytest

from polity_cli.core.config.settings import Settings
from polity_cli.core.voter.handler import answer
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.doctor import node
from polity_cli.doctor.finding import FAIL, OK, WARN
from polity_cli.serf.types import Done, Response
from polity_cli.system.clock import SYSTEM, sleep
from tests.proofs.simulator.source import replace_source


class Serf:
    """An agent with these event handlers, which answer after `delay_s` if they have a ledger."""

    addr = "127.0.0.1:1"

    def __init__(self, handlers=(), ledger=None, delay_s=0.0):
        self.handlers = dict.fromkeys(handlers, "polity-hook")
        self.ledger = ledger
        self.delay_s = delay_s
        self.nodes = ["n1"]
        self.has_hairpin = True

    def stats(self):
        return {"event_handlers": self.handlers}

    def members(self):
        return self.nodes

    def query(self, name, payload, *, filter_nodes, relay_factor, timeout_s):
        arrives = self.has_hairpin or 0 < relay_factor < len(self.nodes)
        in_time = arrives and self.ledger is not None and self.delay_s < timeout_s
        records = [Response("n1", answer(self.ledger, payload))] if in_time else []
        return Records(records, self.delay_s)


class Records:
    def __init__(self, records, delay_s):
        self.records = records
        self.delay_s = delay_s

    def next(self, timeout_s):
        sleep(self.delay_s if self.records else 0.0)
        return self.records.pop() if self.records else Done()


@pytest.fixture
def settings(tmp_path, monkeypatch):
    slept_s = []
    replace_source(monkeypatch, monotonic=lambda: sum(slept_s), sleep=slept_s.append)
    monkeypatch.setattr("polity_cli.core.client.local.token_of", lambda *_: "")
    monkeypatch.setattr(node, "tags_of", lambda *_: {})
    monkeypatch.setattr(node, "where_agent_logs", lambda _: "agent.log")
    return Settings("", None, str(tmp_path), "polity", None)


def check(settings, serf, has_ledger=True):
    found = list(node.check_voter(settings, serf, "n1", has_ledger=has_ledger))
    return found[0]


def test_without_a_handler_or_agent_the_voter_is_reported_as_missing(settings):
    found = check(settings, Serf(["user:deploy"]))
    assert (found.level, found.text) == (FAIL, "no program on n1 answers polity's queries")
    assert "polity serf-config" in found.advice
    assert "remove its voter tag" in found.advice


def test_a_users_handler_is_not_blamed_for_a_dead_agent(settings, monkeypatch):
    monkeypatch.setattr(node, "tags_of", lambda *_: {"polity-auto": "new"})
    serf = Serf()
    serf.handlers = {"*:": "log-event"}
    assert "run `polity agent --install`" in check(settings, serf).advice


def test_a_slow_or_queued_handler_is_not_reported_as_missing(settings):
    ledger = Ledger.open(ledger_path(settings.state_dir, "polity", "n1"), "n1")
    found = check(settings, Serf(["query:polity"], ledger, delay_s=5.0))
    assert (found.level, found.text[:18]) == (WARN, "answers in 5000 ms")
    found = check(settings, Serf(["query:polity"], ledger, delay_s=60.0))
    assert (found.level, found.text) == (FAIL, "the event handler of n1 has not answered within 8 s")
    assert "serf-config" not in found.advice
    assert "one at a time" in found.advice
    ledger.close()


@pytest.mark.parametrize("nodes", [["n1", "n2"], ["n1", "n2", "n3"]], ids=len)
def test_a_voter_behind_nat_without_hairpin_passes(settings, nodes):
    ledger = Ledger.open(ledger_path(settings.state_dir, "polity", "n1"), "n1")
    serf = Serf(["query:polity"], ledger)
    serf.nodes, serf.has_hairpin = nodes, False
    assert check(settings, serf).level == OK
    ledger.close()


def test_a_voter_without_its_ledger_is_not_reported_as_missing(settings):
    found = check(settings, Serf(["query:polity"]), has_ledger=False)
    assert (found.level, found.advice) == (FAIL, "it cannot vote without its ledger: see above")


@pytest.mark.slow
def test_a_hung_agent_is_not_reported_as_missing(settings, tmp_path, monkeypatch):
    replace_source(monkeypatch, monotonic=SYSTEM.monotonic)  # it waits on a real socket
    with socket.socket(socket.AF_UNIX) as agent:
        agent.bind(str(tmp_path / "polity@n1.socket"))
        agent.listen()
        found = check(settings, Serf())
    assert (found.level, found.text) == (FAIL, "the polity agent of n1 has not answered within 8 s")


def test_ledgers_of_other_node_names_are_found(settings):
    for name in ("n1", "db 3", "größe"):
        Ledger.open(ledger_path(settings.state_dir, "polity", name), name).close()
    Ledger.open(ledger_path(settings.state_dir, "other", "n9"), "n9").close()
    assert node.former_names(settings, "n1") == {"db 3", "größe"}
