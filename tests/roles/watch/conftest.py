"""The fixtures that the tests of this folder share."""

import logging
import threading
from contextlib import contextmanager

import pytest

from polity_cli.core.client.client import Client
from polity_cli.roles.watch.poller import ask_quorum
from polity_cli.system.clock import SYSTEM
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source


@pytest.fixture(autouse=True)
def _log_info(caplog):
    caplog.set_level(logging.INFO, "polity")


@pytest.fixture
def roles(simulated, monkeypatch):
    """Watchers run real threads and commands, so a thread has the simulated time only during a session."""
    real_wait, real_session, in_session = Stop.wait, Client.session, []
    cluster = simulated(3)

    @contextmanager
    def session(*arguments, **options):
        in_session.append(thread := threading.current_thread())
        try:
            with real_session(*arguments, **options) as opened:
                yield opened
        finally:
            in_session.remove(thread)

    def monotonic():
        return cluster.now_s if threading.current_thread() in in_session else SYSTEM.monotonic()

    monkeypatch.setattr(Client, "session", session)
    monkeypatch.setattr(Stop, "wait", real_wait)
    replace_source(monkeypatch, monotonic=monotonic, sleep=SYSTEM.sleep)
    return Roles(cluster)


class Roles:
    """The roles of a simulated cluster, which a poller's thread may `ask` about while a test moves them.

    `asked` has the roles of each query.
    """

    def __init__(self, cluster):
        self.cluster, self.asked = cluster, []
        self._client = cluster.client("n2")
        self._lock = threading.Lock()

    def move(self, **terms):
        """Bring roles to these terms: n1 holds odd terms, and even ones are vacant."""
        with self._lock, self.cluster.client("n1").session() as session:
            for role, term in terms.items():
                while (tenure := session.who(role).tenure).term < term:
                    (session.elect if tenure.is_vacant else session.recall)(role)

    def ask(self, roles, last_term):
        with self._lock:
            self.asked.append(roles)
            yield from ask_quorum(self._client, Stop(), roles, last_term)
