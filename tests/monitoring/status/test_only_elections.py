"""The warnings and notifications of a cluster that has neither services nor jobs."""

import re

import pytest

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.notify.status_reader import StatusReader
from polity_cli.monitoring.status.node_problems import VoterHealth
from polity_cli.monitoring.status.status import StatusView
from polity_cli.monitoring.status.work import RoleFacts
from polity_cli.system.stop import Stop
from tests.monitoring.status.evidence import judged, node
from tests.monitoring.status.facts import NOW, held, seat, service

ELECTED = RoleFacts("primary", None, [seat(held("db1"), name="primary")], [])
OTHER_USES = re.compile("service|job|systemctl|journalctl|timedatectl")
CASES = {
    "no_spare": ([], VoterHealth(3, 0, "")),
    "no_writes": ([], VoterHealth(3, -1, "", ("db1", "db2"))),
    "cannot_write": ([node(write_error="full")], None),
    "bad_config": ([node(config_error="?")], None),
    "clock": ([node(), node(), node(clock_at=NOW - 600)], None),
    "clock, all different": ([node(), node(clock_at=NOW - 600)], None),
    "cannot_notify": ([node(notify_error="HTTP 503")], None),
}


def words_of(case, role):
    reports, voters = CASES[case]
    problems = judged([role], *reports, voters=voters).problems
    (problem,) = (problem for problem in problems if case.startswith(problem.kind))
    return f"{problem.text} {problem.hint}"


@pytest.mark.parametrize("case", CASES)
def test_no_warning_mentions_services_jobs_or_systemd(case):
    assert not OTHER_USES.search(words_of(case, ELECTED))


@pytest.mark.parametrize("case", [case for case in CASES if case != "cannot_notify"])
def test_a_cluster_with_a_service_is_told_what_happens_to_its_work(case):
    assert re.search("service|job", words_of(case, service(held("db1"))))


@pytest.mark.parametrize(
    ("use", "effect"), [(None, "elections fail"), (RoleUse(Kind.SERVICE), "services and jobs stop")]
)
def test_the_notification_of_a_lost_quorum_states_its_effect(simulated, use, effect):
    reader = StatusReader(simulated(1).settings("n1"), "n1", Stop())
    view = StatusView({}, b"", error=NoQuorum("no answer"), facts=[ELECTED._replace(use=use)])
    assert reader._snapshot_of(view).obstacle.hint.startswith(f"{effect} without a quorum")
