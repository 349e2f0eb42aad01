"""A command uses only the agent of its own Serf, and is refused only on evidence of another running one."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config import settings
from polity_cli.core.transport.served_serf import OtherSerfCluster, ServedSerf
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import UNFIT, ask, ok
from tests.support.agents import polity_agent


@pytest.fixture
def site(cluster):
    return cluster(1, voters="none", rpc_auth="site").nodes[0]


@pytest.fixture
def gateway(cluster):
    """A node of the same name in another Serf cluster."""
    return cluster(1, voters="none", rpc_auth="gateway").nodes[0]


@pytest.fixture
def publish(site):
    with ExitStack() as stack, site.serf() as serf:

        def publish():
            served = ServedSerf()
            stack.callback(served.withdraw)
            served.publish(serf, settings_of(site), site.name)
            return served

        yield publish


def settings_of(node, **changes):
    return settings.load(environ=node.env)._replace(**changes)


def is_refused(client):
    try:
        with client.session():
            return False
    except OtherSerfCluster:
        return True


def test_a_running_program_is_refused_only_while_the_agent_is_connected_to_the_other_serf(
    site, gateway, publish
):
    with Client(settings_of(gateway, state_dir=str(site.state_dir))) as client:
        assert not is_refused(client)
        served = publish()
        assert is_refused(client)
        served.withdraw()  # a reboot leaves the file in the same state
        assert not is_refused(client)


def test_another_address_state_directory_or_namespace_is_not_refused(site, gateway, publish):
    publish()
    host, port = site.rpc_addr.split(":")
    for each in (
        settings_of(site, rpc_addr=f"[::ffff:{host}]:{port}"),
        settings_of(gateway),
        settings_of(gateway, state_dir=str(site.state_dir), namespace="gateways"),
    ):
        with Client(each) as client:
            assert not is_refused(client)


@pytest.mark.parametrize("content", [b"", b"127.0.0.1:1\n127.0", b"\xff\0"])
def test_an_incomplete_file_is_no_evidence(site, publish, content):
    publish()
    Path(site.state_dir, "polity@n1.serf").write_bytes(content)
    with Client(settings_of(site)) as client:
        assert not is_refused(client)


@pytest.mark.slow
def test_commands_and_a_second_agent_are_refused_until_they_have_their_own_namespace(site, gateway):
    shared = "--state-dir", str(site.state_dir)
    with polity_agent(site, "--vote"):
        ok(ask(site, "found", "--expect", "1", "--wait"))
        rescue = "voters rescue --i-know-that-decisions-may-be-lost"
        for command in ("elect uplink", "who uplink --cached", "watch", "doctor", "agent --vote", rescue):
            refused = gateway.polity(*command.split(), *shared)
            assert refused.returncode == UNFIT, refused
            assert "--namespace" in refused.stdout + refused.stderr

        own = *shared, "--namespace", "gateways"
        with gateway.popen("agent", "--vote", *own):
            ok(ask(gateway, "found", "--expect", "1", "--wait", *own))
            assert ok(ask(gateway, "elect", "uplink", *own)).data["outcome"] == "won"
        assert ok(ask(site, "elect", "uplink")).data["outcome"] == "won"


@pytest.mark.slow
def test_a_holder_and_the_refusal_outlast_a_restart_of_serf(site, gateway):
    with polity_agent(site, "--vote"), Client(settings_of(gateway, state_dir=str(site.state_dir))) as other:
        ok(ask(site, "found", "--expect", "1", "--wait"))
        with site.popen("run", "lock", "--", "sh", "-c", "echo started; exec sleep 600") as holder:
            assert holder.stdout.readline() == "started\n"
            site.kill_serf()
            wait_for(lambda: not is_refused(other), 30, "the agent to notice that its Serf is gone")
            site.start()
            assert ok(ask(site, "who", "lock", "--wait")).data["term"] == 1
            wait_for(lambda: is_refused(other), 30, "the agent to reconnect")
            assert holder.poll() is None
