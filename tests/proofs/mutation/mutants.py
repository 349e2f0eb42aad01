"""Creates the mutants of a function: copies with one small bug each."""

import ast
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import libcst as cst
from mutmut.mutation import mutators

from tests.proofs.mutation.operands import without_one_operand

_WITH_OPERATOR = (
    cst.BinaryOperation,
    cst.BooleanOperation,
    cst.ComparisonTarget,
    cst.UnaryOperation,
    cst.AugAssign,
)
_LOGIC = [
    (cst.Name, mutators.operator_name),
    (cst.AugAssign, mutators.operator_augmented_assignment),
    (cst.UnaryOperation, mutators.operator_remove_unary_ops),
    (cst.CSTNode, mutators.operator_keywords),
    (_WITH_OPERATOR, mutators.operator_swap_op),
    (cst.Match, mutators.operator_match),
    (cst.IfExp, mutators.operator_if_exp),
]
"""mutmut's other operators change texts and numbers, or insert a `None` that mypy would reject."""


def mutants_of(code: str, kind: str) -> list[str]:
    """Returns the code of each mutant. The kind is "logic", "operands" or "arguments"."""
    if kind == "operands":
        return list(without_one_operand(code))
    operators = _LOGIC if kind == "logic" else [(cst.Call, _omit_optional_argument)]
    module = cst.parse_module(code)
    return [
        module.deep_replace(node, mutated).code
        for node in _nodes(module)
        for node_type, operator in operators
        if isinstance(node, node_type)
        for mutated in operator(node)
    ]


def _nodes(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    if not isinstance(node, cst.Annotation | cst.FormattedString):
        yield node
        for child in node.children:
            yield from _nodes(child)


def _omit_optional_argument(call: cst.Call) -> Iterator[cst.Call]:
    """Leaves out an argument such as `promised=`, which neither Python nor mypy would miss."""
    is_partial = call.func.deep_equals(cst.Name("partial"))
    callee = call.args[0].value if is_partial else call.func
    if isinstance(callee, cst.Attribute):
        callee = callee.attr
    if not isinstance(callee, cst.Name):
        return
    last_position = sum(not argument.keyword for argument in call.args) - 1
    for index, argument in enumerate(call.args):
        parameter = argument.keyword.value if argument.keyword else index - is_partial
        if argument.star or index < last_position or parameter == "hint":
            continue
        if callee.value == "_replace" or parameter in _optional_parameters()[callee.value]:
            yield call.with_changes(args=[*call.args[:index], *call.args[index + 1 :]])


@cache
def _optional_parameters() -> dict[str, set[str | int]]:
    """Returns the names and positions of the parameters with a default, by function or class name."""
    optional = defaultdict(set)

    def add(name: str, parameters: ast.arguments) -> None:
        positional = [each.arg for each in parameters.args if each.arg not in ("self", "cls")]
        for index in range(max(0, len(positional) - len(parameters.defaults)), len(positional)):
            optional[name] |= {index, positional[index]}
        keywords = zip(parameters.kwonlyargs, parameters.kw_defaults, strict=True)
        optional[name] |= {each.arg for each, default in keywords if default}

    for path in Path("polity_cli").rglob("*.py"):
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef):
                add(node.name, node.args)
            elif isinstance(node, ast.ClassDef):
                for index, field in enumerate(each for each in node.body if isinstance(each, ast.AnnAssign)):
                    if field.value:
                        optional[node.name] |= {index, field.target.id}
                for method in (each for each in node.body if isinstance(each, ast.FunctionDef)):
                    add(node.name if method.name == "__init__" else method.name, method.args)
    return optional
