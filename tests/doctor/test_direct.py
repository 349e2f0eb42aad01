"""`polity doctor` on the direct connections, and on how other nodes see this one."""

from contextlib import closing

import pytest

from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import Renew
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import wait_for
from polity_cli.doctor import direct
from polity_cli.doctor.finding import OK, WARN
from tests.core.transport.agents import TAG, FakeSerf, agents
from tests.doctor.on_nodes import TIMEOUT_S, configure, found, three_agents
from tests.real.cluster.commands import ask
from tests.support.commands import NO_AGENT

FOREIGN = "192.0.2.1"  # reserved for documentation, so never of this machine


@pytest.fixture(autouse=True)
def agent_log(monkeypatch):
    monkeypatch.setattr(direct, "where_agent_logs", lambda _: "agent.log")


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.server._POLL_EVERY_S", 0.05)
    monkeypatch.setattr(direct, "ANSWER_S", 0.5)
    monkeypatch.setattr(direct, "find_agent", lambda *_: str(tmp_path / "n1" / "socket"))

    def check(serf, handlers=(), table=None):
        client = serf.connect("n1")
        client.members_filtered = lambda name: [member for member in client.members() if member.name == name]
        client.stats = lambda: {"event_handlers": handlers}
        settings = Settings(NO_AGENT, None, str(tmp_path), "polity", None, direct=table)
        return list(direct.check_direct(settings, client, "n1"))[-1]

    return check


@pytest.mark.parametrize(
    ("tags", "handlers", "table", "level"),
    [
        ({"polity": "voter"}, [], None, WARN),
        ({TAG: "7374:token:print"}, [], None, WARN),
        ({"polity": "voter"}, ["query:polity"], None, OK),
        ({"polity": "voter"}, [], DirectSettings(enabled=False), OK),
        ({}, [], None, OK),
    ],
    ids=["voter", "agent is gone", "hook", "turned off", "non-voter"],
)
def test_a_missing_socket_is_fine_only_where_none_is_expected(check, tags, handlers, table, level):
    serf = FakeSerf("n1")
    serf.tags_of["n1"] = tags
    assert check(serf, handlers, table).level == level


@pytest.mark.parametrize("tag", ["", "1:earlier:agent"], ids=["no tag", "stale tag"])
def test_an_agent_whose_port_is_not_open_is_not_ok(check, tmp_path, caplog, tag):
    serf = FakeSerf("n1")
    serf.tags_of["n1"][TAG] = tag
    with agents(serf, tmp_path, "n1", has_tag=False, listen_on=(FOREIGN, 0)):
        wait_for(lambda: "cannot listen" in caplog.text, TIMEOUT_S, "the agent to try")
        finding = check(serf)
    assert finding.level == WARN
    assert "other nodes reach n1 only through Serf" in finding.text


def test_a_link_that_backs_off_is_not_ok(check, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1"):
        with agents(serf, tmp_path, "n2"):
            wait_for(lambda: check(serf)[1:3] == (OK, "n1, n2 can be reached directly"), TIMEOUT_S, "a link")
        finding = check(serf)
    assert finding.level == WARN
    assert f"open TCP port {Endpoint.of(serf.tags_of['n2'][TAG]).port}" in finding.advice


def record_leases(tmp_path, holder, count, lease_s):
    with closing(Ledger.open(ledger_path(str(tmp_path), "polity", "n1"), "n1")) as ledger:
        me = ledger.me()
        for number in range(count):
            ledger.give_lease(Renew(b"attempt1", me.polity, me.epoch, f"web{number}", holder, 1, lease_s))


@pytest.fixture
def leases_do_not_age(monkeypatch):
    monkeypatch.setattr("polity_cli.core.voter.leases._now_ms", lambda: 1000)


@pytest.mark.parametrize(
    ("with_agent", "holder", "count", "lease_s", "warns"),
    [
        ("", "n2", 7, 3, False),
        ("", "n2", 8, 3, True),
        ("", "n2", 51, 51, True),
        ("n2 n3", "n2", 8, 3, False),
        ("n2 n3", "n1", 8, 3, True),
        ("n2", "n2", 8, 3, True),
    ],
)
def test_more_leases_than_serf_can_renew_are_reported(
    check, tmp_path, leases_do_not_age, with_agent, holder, count, lease_s, warns
):
    serf = FakeSerf("n1", "n2", "n3")
    for node in with_agent.split():
        serf.tags_of[node][TAG] = "7374:token:print"
    record_leases(tmp_path, holder, count, lease_s)
    assert (check(serf, ["query:polity"])[:2] == ("leases", WARN)) == warns


def test_many_leases_are_ok_until_the_direct_connections_fail(check, tmp_path, leases_do_not_age):
    serf = FakeSerf("n1", "n2")
    record_leases(tmp_path, "n1", 10, 2)
    with agents(serf, tmp_path, "n1"):
        with agents(serf, tmp_path, "n2"):
            wait_for(lambda: check(serf)[:2] == ("direct", OK), TIMEOUT_S, "a link")
        assert "renewing 10 leases takes about 40 queries per second" in check(serf).text


def test_a_port_behind_nat_without_hairpin_is_open(check, tmp_path, monkeypatch):
    accepts = direct._accepts
    monkeypatch.setattr(
        direct, "_accepts", lambda host, endpoint: host != FOREIGN and accepts(host, endpoint)
    )
    serf = FakeSerf("n1")
    serf.address = FOREIGN
    serf.bound = "0.0.0.0"
    with agents(serf, tmp_path, "n1", listen_on=("", 0)):
        wait_for(lambda: check(serf).level == OK, 5, "the port to be found")


@pytest.mark.slow
def test_a_node_with_a_changed_address_is_told_that_others_see_it_as_failed(cluster):
    n1, _, n3 = three_agents(cluster)
    n3.kill()
    wait_for(lambda: n1.members()["n3"] == "failed", TIMEOUT_S, "n1 to see n3 fail")
    address = n3.bind_addr.partition(":")[0]
    configure(n3, f'"bind": "{address}:', f'"bind": "{address}3:')
    n3.start()
    wait_for(
        lambda: f"n1 shows it failed at {address}" in found(ask(n3, "doctor"), "status")["text"],
        TIMEOUT_S,
        "the doctor to ask the other agents",
    )
    assert "no answer from n3 (failed)" in found(ask(n1, "doctor"), "quorum")["text"]


@pytest.mark.slow
def test_an_agent_restart_is_not_mistaken_for_a_closed_port(cluster):
    n1, _, n3 = three_agents(cluster)

    def direct(node):
        return found(ask(node, "doctor"), "direct")["text"]

    healthy = "n1, n2, n3 can be reached directly"
    wait_for(lambda: direct(n1) == healthy, TIMEOUT_S, "direct connections")
    for asker in (n1, n3, n1):
        listened = n3.voter_log.read_text().count("listening")
        n3.kill_voter()
        n3.start_voter()
        wait_for(lambda n=listened: n3.voter_log.read_text().count("listening") > n, TIMEOUT_S, "its port")
        assert direct(asker) == healthy
