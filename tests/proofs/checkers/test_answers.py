"""The checker of an outcome's fields."""

import pytest

from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import first_record
from tests.proofs.checkers.answers import JUDGED_ELSEWHERE, check_answer, fields_of
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY

RECORD = first_record(POLITY, voter_set(1, 2, 3).voters, SimpleMajority)
YES = frozenset(entry.voter for entry in RECORD.voters)
GIVEN = VACANT.filled_by("n1", b"claim-e1", "7").transferred("n2", b"claim-t1")
TRUE = Outcome(Verdict.TRANSFERRED, GIVEN, "n1", YES, frozenset(), 3, 3, 2)
OTHER = Tenure(5, "n3", b"claim-t2", b"claim-t2", "", "", released=True)


def test_every_field_has_a_checker():
    check_answer("T", TRUE, RECORD, {GIVEN})
    assert {*fields_of(TRUE, RECORD, {GIVEN}), *JUDGED_ELSEWHERE} == set(Outcome._fields)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("tenure", GIVEN._replace(**{name: getattr(OTHER, name)})) for name in Tenure._fields),
        ("yes", frozenset({b"nobody"})),
        ("no", YES),
        ("required", 1),
        ("population", 4),
        ("round_trips", 0),
        ("silent", ("n9",)),
        ("may_take_effect", True),
    ],
)
def test_a_wrong_field_is_found(field, value):
    with pytest.raises(Violation, match=f"wrong {field}:"):
        check_answer("T", TRUE._replace(**{field: value}), RECORD, {GIVEN})
