"""docs/troubleshooting.md has a section for each kind of problem, and each alert points to a section."""

import ast
import json
import re
import shutil
import subprocess

import pytest

from polity_cli.notify.journal import OUTAGE, TAKE_OVER
from polity_cli.notify.tracker import NO_QUORUM, NO_STATUS
from tests.docs.command_lines import ROOT
from tests.support.needs import demand
from tests.support.pages import anchors

PAGE = ROOT / "docs/troubleshooting.md"
RULES = ROOT / "docs/samples/prometheus-rules.yml"
# The functions that pass `Problem` no literal, with their kinds or the function whose tuples start with them.
_COMPUTED = {
    "judge_service": {"crashing"},
    "_failed": {"failed", "cut_off"},
    "_slow_starts": {"slow_start", "not_up"},
}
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
    assert sorted(sections) == sorted({*kinds(), NO_QUORUM, NO_STATUS, OUTAGE, TAKE_OVER})


def test_each_alert_points_to_a_section():
    for alert in RULES.read_text().split("- alert: ")[1:]:
        page, anchor = re.search(r'runbook: "(.+)#(.+)"', alert).groups()
        assert anchor.startswith("{{") or anchor in anchors(ROOT / page)


@pytest.mark.slow
def test_an_alert_names_the_runbook_of_its_problem(tmp_path):
    demand(None if shutil.which("promtool") else "there is no `promtool`; `scripts/setup --all` installs it")
    annotations = {
        "summary": "The work of db is not being done; see `polity status`",
        "runbook": "docs/troubleshooting.md#blocked",
    }
    alerts = [{"exp_labels": {"role": "db"}, "exp_annotations": annotations}]
    test = {
        "interval": "1m",
        "input_series": [
            {"series": 'polity_problem{level="error",kind="blocked",role="db"}', "values": "1x9"}
        ],
        "alert_rule_test": [{"eval_time": "5m", "alertname": "PolityWorkNotDone", "exp_alerts": alerts}],
    }
    (file := tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", file], check=True)


def test_the_page_on_status_links_each_kind():
    assert set(kinds()) <= set(re.findall(r"troubleshooting.md#(\w+)", (ROOT / "docs/status.md").read_text()))
