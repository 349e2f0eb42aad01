"""`scripts/mutate` drops each operand of `and` and `or`, one at a time."""

import pytest

from tests.proofs.mutation.operands import without_one_operand


@pytest.mark.parametrize(
    ("code", "mutants"),
    [
        ("a and b", ["b", "a"]),
        ("a or b or c", ["b or c", "a or c", "a or b"]),
        ("a and (b or c)", ["(b or c)", "a", "a and (c)", "a and (b)"]),
        ("not (a or b == c)", ["not (b == c)", "not (a)"]),
        ("[a for a in b if c and d]", ["[a for a in b if d]", "[a for a in b if c]"]),
        ("f'{a or b}'", []),
        ("a | b", []),
    ],
)
def test_each_mutant_lacks_one_operand(code, mutants):
    assert list(without_one_operand(code)) == mutants
