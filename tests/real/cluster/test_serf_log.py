"""Serf logs an error for each query that outlives its command. With agents, commands leave no such query."""

import time

import pytest

from polity_cli.core.config import settings
from polity_cli.devcluster import wait_for
from polity_cli.doctor.checks import run_checks
from tests.real.cluster.commands import OK, ask, bootstrapped

WAIT_LIMIT_S = 30
LIFETIME_S = 1.0


@pytest.mark.slow
def test_commands_with_agents_leave_no_error_in_the_serf_log(cluster, monkeypatch):
    # The error comes at the end of the query.
    monkeypatch.setattr("polity_cli.doctor.node._BUSY_TIMEOUT_S", LIFETIME_S)
    monkeypatch.setattr("polity_cli.core.transport.serf_queries.QUERY_LIFETIME_S", LIFETIME_S)
    node = bootstrapped(cluster(3, voters="agent"))["n3"]

    def doctor():
        run_checks(lambda: settings.load(environ=node.env))
        time.sleep(LIFETIME_S + 0.2)

    def command(*words):
        assert ask(node, *words).code == OK

    def logs_no(text, action, *words):
        def is_quiet():
            before = len(node.serf_log.read_text())
            action(*words)
            return text not in node.serf_log.read_text()[before:]

        # On a busy machine a voter may be late, and is then asked by Serf.
        wait_for(is_quiet, WAIT_LIMIT_S, f"a log without {text!r} {words}", seen=node.log_tail)

    logs_no("[ERR]", doctor)
    with node.serf() as serf:
        list(serf.query("control", timeout_s=0.1))
    wait_for(
        lambda: "event: query: control" in node.serf_log.read_text(), WAIT_LIMIT_S, "Serf to log a query"
    )
    logs_no("event: query", doctor)
    for words in (("elect", "web"), ("who", "web"), ("roles",), ("voters",)):
        logs_no("event: query", command, *words)
