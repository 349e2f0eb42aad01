"""A client provides sessions on persistent connections, and caches what the sessions learn."""

import os
import socket
from contextlib import ExitStack, closing
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer, connect_to_serf
from polity_cli.core.client.connections import HolderTerms
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.rollback import ROLLED_BACK
from polity_cli.core.consensus.voter_list import first_record
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.errors import BadInput, SerfTimeout, SerfUnreachable, TwoPolities
from polity_cli.serf.client import SerfClient
from tests.core.transport.agents import hanging_agent
from tests.core.transport.fakes import READ
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import POLITY


class Serf:
    """A connection to a Serf agent."""

    def __init__(self, name, limit_s):
        self.name, self.limit_s, self.closed = name, limit_s, False
        self._near, self.far = socket.socketpair()
        self.fileno = self._near.fileno

    def stats(self):
        return {"agent": {"name": self.name}}

    def members(self):
        return []

    def set_timeout(self, limit_s):
        self.limit_s = limit_s

    def close(self):
        self.closed = True
        self._near.close()
        self.far.close()


class Node(Dialer):
    """The shipped connections, to a Serf of the test's. `dialed` has the time limit of each try."""

    def __init__(self, folder, stack):
        self.settings = Settings("mock.invalid:1", None, str(folder), "polity", None)
        self.name, self.error, self.now_s = "n1", None, 0.0
        self.dialed, self.serfs = [], []
        self._stack = stack

    def serf(self, settings, limit_s):
        self.dialed.append(limit_s)
        if self.error:
            raise self.error
        self.serfs.append(self._stack.enter_context(closing(Serf(self.name, limit_s))))
        return self.serfs[-1]

    def agent(self, settings, node, serf=None):
        return super().agent(settings, node, serf if isinstance(serf, Serf) else Mock(members=list))

    def end_serf(self, error=None):
        self.error = error
        for serf in self.serfs:
            serf.far.close()

    def start_agent(self):
        path = file_of(self.settings.state_dir, "polity", "n1", "socket")
        return self._stack.enter_context(hanging_agent(path))

    def create_ledger(self):
        with closing(Ledger.open(ledger_path(self.settings.state_dir, "polity", "n1"), "n1")) as ledger:
            return ledger.me().voter

    @property
    def open(self):
        return sum(not serf.closed for serf in self.serfs)


@pytest.fixture
def node(tmp_path, monkeypatch):
    with ExitStack() as stack:
        node = Node(tmp_path, stack)
        monkeypatch.setattr(Client, "dialer", node)
        replace_source(monkeypatch, monotonic=lambda: node.now_s)
        yield node


@pytest.fixture
def client(node):
    with Client(node.settings) as made:
        yield made


@pytest.fixture(scope="module")
def holding():
    return HolderTerms(
        "n1", first_record(POLITY, voter_set(1, 2, 3).voters, SimpleMajority), serf_limit_s=0.3
    )


def use(client, **options):
    with client.session(**options) as session:
        return session


@pytest.mark.parametrize(("limit_s", "connect_s", "call_s"), [(2.0, 2.0, 2.0), (60.0, 5.0, 10.0)])
def test_the_timeout_for_an_unresponsive_serf_is_capped_at_a_few_seconds(
    monkeypatch, limit_s, connect_s, call_s
):
    monkeypatch.setattr(SerfClient, "connect", connect := Mock())
    connect_to_serf(Settings("mock.invalid:1", "a token", "", "polity", None), limit_s)
    connect.assert_called_once_with(
        "mock.invalid:1", auth_key="a token", serf_user=None, connect_timeout_s=connect_s, timeout_s=call_s
    )


def test_a_connection_is_reused_until_serf_restarts_and_then_gets_the_new_node_name(client, node):
    first = use(client)
    node.now_s += 1000
    assert use(client, limit_s=2).serf is first.serf
    assert first.serf.limit_s == 2
    node.end_serf(SerfUnreachable("down"))
    with pytest.raises(SerfUnreachable):
        use(client)
    node.error, node.name = None, "n2"
    assert (use(client).node, node.open) == ("n2", 1)


def test_new_settings_get_a_new_connection(client, node):
    first = use(client)
    client.settings = node.settings._replace(rpc_auth="another")
    assert (use(client).serf is first.serf, node.open) == (False, 1)


@pytest.mark.parametrize(
    ("error", "kept"), [(BadInput("a name"), 1), (SerfTimeout("it hangs"), 0), (KeyboardInterrupt(), 0)]
)
def test_an_error_closes_a_connection_only_if_it_may_be_damaged(client, node, error, kept):
    with pytest.raises(type(error)), client.session():
        raise error
    assert node.open == kept


def test_busy_threads_share_connections_and_few_stay_afterwards(client, node):
    with ExitStack() as busy:
        assert len({busy.enter_context(client.session()).serf for _ in range(10)}) == 10
        for _ in range(2):
            with ExitStack() as more:
                for _ in range(10):
                    more.enter_context(client.session())
    assert len(node.serfs) == 20
    assert 1 <= node.open <= 4


def test_a_closed_client_still_serves_a_holder_but_keeps_no_connection(client, node, holding):
    use(client)
    client.serf()
    client.close()
    use(client, holding=holding)
    assert node.open == 0


def test_the_callers_connection_is_not_closed_limited_or_used_by_a_holder(node, holding):
    given = node.serf(node.settings, 77)
    with Client(node.settings, serf=given) as client:
        assert use(client, limit_s=1).serf is client.serf() is given
        assert use(client, holding=holding).serf is not given
        assert use(client).serf is given
    assert (given.closed, given.limit_s, node.open) == (False, 77, 1)


def test_the_callers_connection_is_replaced_when_serf_returns(client, node):
    first = client.serf()
    node.end_serf(SerfUnreachable("down"))
    assert client.serf() is first
    node.error = None
    assert (client.serf() is first, node.open) == (False, 1)


def test_a_holder_uses_a_shorter_serf_timeout_once_its_polity_agent_is_running(client, node, holding):
    assert use(client, limit_s=0.8, holding=holding).serf.limit_s == 0.8
    node.start_agent()
    assert use(client, limit_s=0.8, holding=holding).serf.limit_s == 0.3


def test_with_a_polity_agent_a_holder_retries_a_failed_serf_briefly_and_rarely(client, node, holding):
    node.start_agent()
    use(client)
    node.end_serf(SerfTimeout("it hangs"))
    for node.now_s in range(100, 110):
        assert len(use(client, holding=holding).members()) == 3
    assert node.dialed[1:] == [0.3] * 3
    node.error, node.now_s = None, 120
    assert use(client, holding=holding).serf is node.serfs[-1]


def test_a_holder_whose_polity_agent_has_exited_tries_serf_immediately(client, node, holding):
    agent = node.start_agent()
    node.error = SerfUnreachable("down")
    use(client, holding=holding)
    agent.close()
    node.error = None
    session = use(client, holding=holding)
    assert (session.has_agent, session.serf) == (False, node.serfs[-1])


def test_a_holder_never_blocks_on_the_full_socket_of_a_hung_agent(client, node, holding, monkeypatch):
    monkeypatch.setattr(socket.socket, "sendall", lambda *_: pytest.fail("the socket is full"))
    node.start_agent()
    for _ in range(1000):
        with client.session(holding=holding) as session:
            session.voters.start()
            session.voters.ask(READ, again=False)


def test_a_holder_keeps_its_original_node_name_while_other_sessions_get_the_new_one(client, node, holding):
    node.name = "n2"
    assert [use(client, holding=it).node for it in (holding, None, holding, None)] == ["n1", "n2"] * 2


def test_a_ledger_is_found_when_it_appears_or_is_replaced(client, node, tmp_path):
    assert use(client).ledger is None
    for _ in range(2):
        voter = node.create_ledger()
        assert use(client).ledger.me().voter == voter
        for file in tmp_path.glob("*.ledger*"):
            file.unlink()
    assert use(client).ledger is None


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_neither_uses_nor_closes_the_connections_of_its_parent(client):
    inherited = use(client).serf, client.serf()
    if not (pid := os.fork()):
        try:
            own = use(client).serf, client.serf()
            client.close()
            os._exit(any(serf.closed or serf in own for serf in inherited))
        finally:
            os._exit(2)
    assert os.waitpid(pid, 0)[1] == 0


def elect(client, role):
    with client.session() as session:
        session.elect(role)
        return session.rolled_back


def saved(cluster):
    return sum(cluster.ledger("n1").known_serials().values())


def test_a_command_saves_serial_numbers_on_exit(simulated):
    cluster = simulated(3)
    with cluster.client("n1") as client:
        elect(client, "job")
        assert not saved(cluster)
    assert saved(cluster)


def test_a_service_saves_serial_numbers_periodically_even_without_further_updates(simulated):
    cluster = simulated(3)
    client = Client(cluster.settings("n1"), is_service=True)
    elect(client, "first")
    before = saved(cluster)
    elect(client, "second")
    assert 0 < before == saved(cluster)
    cluster.sleep(11)
    use(client)
    assert saved(cluster) > before


def test_a_later_session_finds_a_rollback_and_a_service_saves_that_at_once(simulated):
    cluster = simulated(3)
    client = Client(cluster.settings("n1"), is_service=True)
    with cluster.without("n2"):
        elect(client, "first")
        elect(client, "second")
    source = "n3", cluster.ledger("n3").me().voter
    cluster.tamper = lambda node, data: [(node, _with_first_serial(data) if node == "n3" else data)]
    with cluster.without("n2"):
        assert elect(client, "third") == ("n3",)
    assert cluster.ledger("n1").known_serials()[source] == ROLLED_BACK


def _with_first_serial(data):
    return codec.encode(codec.decode_reply(data)._replace(serial=1))


def test_a_client_without_a_ledger_caches_the_voter_set_and_detects_a_new_bootstrap(simulated):
    cluster = simulated(3, 6)
    client = Client(cluster.settings("n6"), uses_ledger=False)
    with cluster.without("n4", "n5", "n6"), client.session() as session:
        first = session.voter_list()
    cluster.sent.clear()
    with client.session() as session:
        assert (session.voter_list(), cluster.sent) == (first, [])
    cluster.kill("n1", "n2", "n3")
    second = cluster.bootstrap_another("n4", "n5", "n6")
    with pytest.raises(TwoPolities):
        elect(client, "job")
    with client.session() as session:
        assert session.voter_list() == second
