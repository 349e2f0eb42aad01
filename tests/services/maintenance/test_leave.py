"""The tags that `polity leave` sets, and its refusal on a pinned service."""

from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.tenure import PINNED
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import leave_tags
from polity_cli.core.transport.serf_queries import node_of
from polity_cli.errors import BadConfiguration, Pinned, StillWorking
from polity_cli.serf.tags import excess_bytes
from polity_cli.services.maintenance.leave_drain import LeaveEvacuation


def session_with(tags):
    serf = SimpleNamespace(members_filtered=lambda name: [SimpleNamespace(tags=tags)])
    serf.tags = lambda values, delete: tags.update(values, **dict.fromkeys(delete, ""))
    return SimpleNamespace(node="n1", namespace="polity", serf=serf)


def full_tags(label):
    tags = {"polity": "voter", "polity-auto": label, "other": "x" * 600}
    return tags | {"other": "x" * (600 - excess_bytes(tags))}


def test_the_time_is_omitted_if_it_does_not_fit():
    tags = full_tags("0123abcd")
    leave_tags.announce(session_with(tags))
    assert (tags["polity-auto"], excess_bytes(tags)) == ("leaving", 0)


def test_tags_that_are_too_long_never_reach_serf():
    tags = full_tags("new")
    with pytest.raises(BadConfiguration):
        leave_tags.announce(session_with(tags))
    assert tags == full_tags("new")


def test_a_repeated_leave_keeps_its_time():
    tags = {"polity": "voter", "polity-auto": "leaving", "polity-leave": "7"}
    leave_tags.announce(session_with(tags))
    assert tags["polity-leave"] == "7"


def test_a_leave_survives_a_restart_of_serf_but_not_of_the_agent():
    tags = {}
    leave_tags.keep_announced(session_with(tags))
    assert (tags["polity"], tags["polity-auto"]) == ("voter", "leaving")
    tags["polity-auto"] = "0123abcd"
    with pytest.raises(StillWorking, match="no longer leaving"):
        leave_tags.keep_announced(session_with(tags))


@pytest.mark.parametrize("value", ["", "soon", "-5", "9" * 30])
def test_an_invalid_time_counts_as_unknown(value):
    tags = {"polity-auto": "leaving", "polity-leave": value}
    member = SimpleNamespace(name="n1", status="alive", addr="", port=0, tags=tags)
    assert node_of(member, "polity").leaving_since == 0


def test_a_pin_refuses_only_the_leave_of_its_own_node(simulated):
    session = simulated(3).session("n1")
    session.elect("db", leased=True)
    with session.changing_work_locks():
        session.elect(lock_of("db"), mark=PINNED)
    LeaveEvacuation("n2").check_movable(session, session.holders())
    with pytest.raises(Pinned, match="nothing was changed: db is pinned"):
        LeaveEvacuation("n1").check_movable(session, session.holders())
