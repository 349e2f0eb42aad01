"""Which registers count as drain marks, and which as the roles of users."""

import pytest

from polity_cli.core.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, VACANT
from polity_cli.core.consensus.work_locks import lock_of

HELD = VACANT.filled_by("n1", b"claim--1")


@pytest.mark.parametrize("node", ["n1", "café", "n" * 128])
def test_the_mark_of_any_node_is_a_short_ascii_name(node):
    assert mark_of(node).isascii()
    assert len(mark_of(node)) <= MAX_ROLE_BYTES


def test_a_node_is_drained_only_while_it_holds_its_own_mark():
    tenures = {mark_of("n1"): HELD, mark_of("n3"): VACANT, mark_of("n4"): VACANT.filled_by("n2", b"claim--2")}
    assert drained_in(tenures) == {"n1": HELD}


def test_marks_locks_and_unused_registers_are_not_listed_as_roles():
    tenures = {"job": HELD, "unused": VACANT, mark_of("n1"): HELD, lock_of("db"): HELD}
    assert roles_in(tenures) == {"job": HELD}
