"""The fixtures that the tests of this folder share."""

import logging
import threading

import pytest

from polity_cli.system.stop import Stop
from polity_cli.watch.poller import ask_quorum


@pytest.fixture(autouse=True)
def _log_info(caplog):
    caplog.set_level(logging.INFO, "polity")


@pytest.fixture
def roles(simulated):
    return Roles(simulated(3))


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
