"""docs/troubleshooting.md has a section for each kind of problem, and each alert points to a section."""

import ast
import re

from tests.docs.command_lines import ROOT
from tests.support.pages import anchors

PAGE = ROOT / "docs/troubleshooting.md"
# The functions that pass `Problem` no literal, with their kinds or the function whose tuples start with them.
_COMPUTED = {"judge_service": {"crashing"}, "_failed": {"failed", "cut_off"}}
_IN_TUPLES = {"judge_nodes": "_warnings", "_forgotten": "_forgotten"}


def _nodes(tree, kind):
    return [node for node in ast.walk(tree) if isinstance(node, kind)]


def kinds():
    for path in (ROOT / "polity_cli/status").glob("*.py"):
        functions = {it.name: it for it in _nodes(ast.parse(path.read_text()), ast.FunctionDef)}
        for name, function in functions.items():
            for call in _nodes(function, ast.Call):
                if ast.unparse(call.func) != "Problem" or len(call.args) < 2:
                    continue
                if isinstance(call.args[1], ast.Constant):
                    yield call.args[1].value
                elif name in _IN_TUPLES:
                    tuples = _nodes(functions[_IN_TUPLES[name]], ast.Tuple)
                    yield from (it.elts[0].value for it in tuples if isinstance(it.elts[0], ast.Constant))
                else:
                    yield from _COMPUTED[name]


def test_each_kind_of_problem_has_one_section():
    sections = re.findall(r"^### ([a-z_]+)$", PAGE.read_text(), re.MULTILINE)
    assert sorted(sections) == sorted({*kinds(), "no_quorum"})


def test_each_alert_points_to_a_section():
    for alert in (ROOT / "docs/samples/prometheus-rules.yml").read_text().split("- alert: ")[1:]:
        page, anchor = re.search(r'runbook: "(.+)#(.+)"', alert).groups()
        if anchor == "{{ $labels.kind }}":
            assert (ROOT / page, "by (kind" in alert) == (PAGE, True)
        else:
            assert anchor in anchors(ROOT / page)
