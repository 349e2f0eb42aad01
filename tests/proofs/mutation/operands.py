"""Creates the mutants in which a condition lacks one operand of `and` or `or`.

mutmut only swaps the two operators. A test with one ordinary case catches that, but not a forgotten check.
"""

import ast
from collections.abc import Iterator


def without_one_operand(code: str) -> Iterator[str]:
    """Yields the code of each mutant. `code` must come from `ast.unparse`, so that only one line differs."""
    tree = ast.parse(code)
    for condition in _conditions(tree):
        operands = condition.values
        for index in range(len(operands)):
            condition.values = [*operands[:index], *operands[index + 1 :]]
            yield ast.unparse(tree)
        condition.values = operands


def _conditions(node: ast.AST) -> Iterator[ast.BoolOp]:
    if isinstance(node, ast.BoolOp):
        yield node
    if not isinstance(node, ast.JoinedStr):  # An f-string only words a message.
        for child in ast.iter_child_nodes(node):
            yield from _conditions(child)
