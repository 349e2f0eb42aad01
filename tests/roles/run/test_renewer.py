"""The thread that asks whether the role is still held, on n1 of a simulated cluster."""

import pytest

from polity_cli.core.consensus.messages import Renew
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.holding import renewer
from polity_cli.roles.run.spec import Bounds
from polity_cli.system.stop import Stop
from tests.proofs.simulator.faults import Slow
from tests.roles.run.specs import held_role


@pytest.fixture
def cluster(simulated):
    return simulated(3)


@pytest.fixture
def confirm(cluster, tmp_path):
    """Holds the role from the time 0 on, and returns the time and the answer of each query."""

    def run(bounds, for_s, *, hurried_s=()):
        tenure = cluster.session("n1").elect("job").tenure
        held = held_role(tmp_path, bounds=bounds)._replace(
            client=cluster.client("n1"), voter_list=cluster.record, tenure=tenure, confirmed_s=0.0
        )
        answers = []
        thread = renewer.Renewer(held, lambda *answer: answers.append(answer), Stop(), took_s=0.0)
        for at_s in hurried_s:
            cluster.at(at_s, thread.hurry)
        cluster.at(for_s, thread.stop)
        thread.run()
        return answers

    return run


def times(answers):
    return [round(asked_s, 1) for asked_s, _ in answers]


def test_a_holder_queries_the_voters_once_per_check_interval(confirm):
    answers = confirm(Bounds(), 16)
    assert times(answers) == [0, 5, 10, 15]
    assert {answer.holder for _, answer in answers} == {"n1"}


@pytest.mark.parametrize(("delay_s", "expected"), [(0, [0, 0.4, 0.8]), (0.11, [0.2, 1.2, 2.2])])
def test_lease_renewals_are_less_frequent_when_answers_are_as_slow_as_serf(
    cluster, confirm, delay_s, expected
):
    cluster.faults = [Slow(node, delay_s) for node in cluster.voters()]
    assert times(confirm(Bounds.of_lease(4), 3))[:3] == expected


def test_an_answer_is_timestamped_with_the_time_of_its_request(cluster, confirm):
    cluster.faults = [Slow(node, 0.1) for node in cluster.voters()]
    sent_s = []
    cluster.on_ask = lambda message: isinstance(message, Renew) and sent_s.append(cluster.now_s)
    ((asked_s, _),) = confirm(Bounds(), 4)
    assert asked_s <= sent_s[0]


def test_a_failed_query_leaves_room_for_another_within_the_grace(cluster, confirm):
    cluster.at(0.5, cluster.kill, "n2", "n3")
    answers = confirm(Bounds(check_s=1.0, grace_s=3.0), 3)
    assert [type(answer) for _, answer in answers[1:3]] == [NoQuorum, NoQuorum]
    assert answers[2][0] <= 2.5


def test_a_renewer_checks_once_more_on_request(cluster, confirm):
    cluster.at(1.0, cluster.session("n2").recall, "job")
    _, (asked_s, answer) = confirm(Bounds(), 4.9, hurried_s=[2.0])
    assert (round(asked_s, 1), answer.is_vacant) == (2.0, True)


def test_a_role_kept_without_a_quorum_limits_serf_queries_until_the_voters_return(cluster, confirm):
    sent_s = []
    cluster.on_ask = lambda message: sent_s.append(cluster.now_s)
    cluster.at(0.5, cluster.kill, "n2", "n3")
    cluster.at(120, cluster.revive, "n2")
    answers = confirm(Bounds.of_lease(3), 125.5)
    assert [at_s for at_s in sent_s if 10 < at_s < 120] == []
    assert answers[-1][1].holder == "n1"
