"""A removed Serf key is noticed without a log stream, and nothing else is mistaken for one."""

from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

from polity_cli.core.transport.exchange import keyring
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source

REMOVAL = "serf: Received remove-key query"


class Serf:
    """An encrypted Serf agent that runs each action at its time, and sets `stop` after ten minutes."""

    closed = False

    def __init__(self, actions):
        self.actions = actions
        self.stop = Stop()
        self.keys = {"old": 1, "new": 1}
        self.lines = []
        self.now_s = self.query_time = self.reads = self.listings = 0

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def log(self, message, times=1):
        at = datetime(2027, 1, 1) + timedelta(seconds=self.now_s)
        self.lines += [f"{at:%Y/%m/%d %H:%M:%S} [INFO] {message}"] * times

    def stats(self):
        return {"serf": {"encrypted": "true", "query_time": str(self.query_time)}}

    def recent_log(self, pause_s):
        self.reads += 1
        return self.lines[-512:]

    def list_keys(self, timeout_s):
        self.listings += 1
        self.query_time += 1
        self.log("serf: Received list-keys query")
        return SimpleNamespace(keys=self.keys, num_resp=1, num_err=0)

    def wait_any(self, streams, timeout_s):
        self.now_s += timeout_s
        for action in self.actions.get(self.now_s, ()):
            action(self)
        if self.now_s >= 600:
            self.stop.set()


def query(serf):
    serf.query_time += 1
    serf.log(f"agent: Received event: query: [INFO] {REMOVAL}")


def install(serf):
    serf.keys["third"] = 1
    serf.log("serf: Received install-key query")


def remove(serf):
    serf.keys.popitem()
    serf.log(REMOVAL)


def burst(serf):
    serf.log("agent: Received event: user-event: deploy", 700)


def watch(monkeypatch, actions, *, votes):
    """Return the agent, and the times at which the token was replaced."""
    serf, times_s = Serf(actions), []
    replace_source(monkeypatch, monotonic=lambda: serf.now_s, uniform=max)
    keyring.KeyWatch(lambda: serf, lambda _: times_s.append(serf.now_s), lambda: votes).run(serf.stop)
    return serf, times_s


@pytest.mark.parametrize("votes", [True, False], ids=["voter", "non-voter"])
@pytest.mark.parametrize(
    ("actions", "expected_s"),
    [
        pytest.param({10: [query, remove], 20: [query]}, [10], id="removal"),
        pytest.param({10: [query], 12: [remove]}, [12], id="concurrent query"),
        pytest.param({10: [query], 50: [remove]}, [312], id="processed late"),
        pytest.param({10: [query, remove, burst]}, [40], id="displaced"),
        pytest.param({10: [query, install], 60: [query, remove, burst]}, [90], id="new key displaced"),
        pytest.param({10: [query]}, [], id="misleading name"),
        pytest.param({10: [burst], 20: [query]}, [], id="earlier burst"),
    ],
)
def test_the_token_is_replaced_once_for_each_removal(monkeypatch, actions, expected_s, votes):
    serf, times_s = watch(monkeypatch, actions, votes=votes)
    assert times_s == expected_s
    assert votes or not serf.listings


def test_a_voter_keeps_its_token_after_a_burst_of_queries(monkeypatch):
    serf, times_s = watch(monkeypatch, {10: [query, burst]}, votes=True)
    assert (times_s, serf.listings) == ([], 2)


def test_an_idle_agent_rarely_reads_the_log(monkeypatch):
    serf, _ = watch(monkeypatch, {}, votes=True)
    assert (serf.reads, serf.listings) == (3, 1)
