"""What an agent without a cluster logs, and which ledgers it warns about."""

import logging
from pathlib import Path

import pytest

from polity_cli.cli.setup.agent import agent
from polity_cli.core.membership import unused_ledgers
from polity_cli.core.membership.bootstrapper import REMINDER_S, Bootstrapper
from polity_cli.core.membership.unused_ledgers import find_unused_ledgers
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import BadInput
from polity_cli.system.stop import Stop


@pytest.mark.parametrize(
    ("voters", "nodes", "command"),
    [(0, 3, "`polity found`"), (0, 2, "`polity agent --install`"), (3, 4, None)],
)
def test_an_agent_logs_the_next_step_once_after_a_minute(simulated, caplog, voters, nodes, command):
    caplog.set_level(logging.WARNING)
    cluster, node = simulated(voters, nodes), f"n{nodes}"
    bootstrapper = Bootstrapper(cluster.client(node), Stop(), may_bootstrap=False)
    assert bootstrapper.check(cluster.session(node)) == REMINDER_S
    assert (caplog.messages, cluster.sent) == ([], [])
    for _ in range(2):
        cluster.sleep(REMINDER_S)
        bootstrapper.check(cluster.session(node))
    assert [command in message for message in caplog.messages] == ([True] if command else [])
    assert cluster.ledger(node).me().epoch == 0


def test_only_ledgers_of_unknown_nodes_are_unused(simulated, monkeypatch):
    cluster = simulated(3)
    settings, members = cluster.settings("n1"), ["n1", "é" * 60]
    for namespace, node in (("polity", "old one"), ("polity", members[1]), ("other", "n9")):
        Path(ledger_path(cluster.folder, namespace, node)).touch()
    assert find_unused_ledgers(settings, members, None).nodes == ("n2", "n3", "old one")
    assert find_unused_ledgers(settings, [*members, "old one"], cluster.record) is None

    monkeypatch.setattr(unused_ledgers, "is_on_network", lambda _: True)
    assert find_unused_ledgers(settings, members, cluster.record).nodes == ("old one",)
    assert find_unused_ledgers(settings, members, cluster.record._replace(epoch=9)) is None


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--expect 3", "needs --vote"),
        ("--vote --expect 2", "at least 3"),
    ],
)
def test_a_bad_expect_is_refused(options, error):
    with pytest.raises(BadInput, match=error):
        agent.main(["--check", *options.split()], standalone_mode=False)
