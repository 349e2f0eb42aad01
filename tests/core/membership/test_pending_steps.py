"""A rescue lists what it leaves open."""

from unittest.mock import Mock

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import LEASED, PAUSED, Tenure
from polity_cli.core.consensus.work_locks import PREFIX, lock_of
from polity_cli.core.membership.group_rescue.pending import pending_steps


def steps_after(tenures, inheritance=None, leased_s=0):
    done = Mock(tenures=tenures, inheritance=inheritance, leased_s=leased_s, sources=["n1"])
    return [(step.kind, step.node, step.command or step.wait_s) for step in pending_steps(done, {"n2"})]


def test_what_resumes_by_itself_is_not_listed():
    tenures = {
        "vacant": Tenure(2, None, b""),
        "paused": Tenure(1, PAUSED, b""),
        "elected": Tenure(1, "n1", b""),
        "lock": Tenure(1, "n2", LEASED),
        lock_of("web"): Tenure(1, "n2", b""),
        mark_of("n2"): Tenure(1, "n2", b""),
    }
    assert steps_after(tenures, Mock(pinned=[], busy=[], left_out=[], knows_leases=True)) == []


def test_each_step_has_its_command_or_its_time():
    tenures = {
        "-report": Tenure(5, "lost", b""),
        "büro db": Tenure(1, "lost", LEASED),
        lock_of("büro db"): Tenure(1, "lost", b""),
        "backup": Tenure(1, "lost", LEASED, slot="7"),
        "lock": Tenure(3, "lost", LEASED),
        lock_of("unbekannt ä"): Tenure(1, "lost", b""),
        mark_of("lost"): Tenure(1, "lost", b""),
        f"{PREFIX} mirror r0": Tenure(1, "(both)", b""),
    }
    inheritance = Mock(pinned=["n2"], busy=["n3"], left_out=["n4"], leased_s=50, knows_leases=False)
    assert steps_after(tenures, inheritance, 60) == [
        ("unknown_leases", None, None),
        ("pinned_node", "n2", "polity dissolve --yes"),
        ("busy_node", "n3", 50),
        ("left_out", "n4", "polity dissolve --yes"),
        ("blocked", "lost", "polity service unblock 'büro db'"),
        ("blocked", "lost", None),
        ("mirror", None, None),
        ("lost_holder", "lost", "polity recall --holder lost --term 5 -- -report"),
        ("interrupted", "lost", None),
        ("lost_holder", "lost", "polity recall --holder lost --term 3 lock"),
        ("drained", "lost", "polity undrain lost"),
        ("leases", None, 60),
    ]


def test_the_step_for_a_pinned_node_ends_with_its_service_running_again():
    inheritance = Mock(pinned=["n2"], busy=[], left_out=[], knows_leases=True)
    (step,) = pending_steps(Mock(tenures={}, inheritance=inheritance, leased_s=0, sources=["n1"]), {"n2"})
    assert "`polity dissolve --yes` when the old leases have expired" in step.text
    assert step.text.endswith("until you run `polity unpin NAME`.")
