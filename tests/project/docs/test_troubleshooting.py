"""troubleshooting.md has a section for each kind of problem, and each alert points to a section."""

import ast
import json
import re
import shutil
import subprocess

import pytest

from polity_cli.monitoring.notify.journal import IncidentKind
from polity_cli.monitoring.status.kinds import ProblemKind
from tests.project.docs.command_lines import ROOT
from tests.support.needs import demand
from tests.support.pages import anchors

PAGE = ROOT / "docs/operations/troubleshooting.md"
RULES = ROOT / "docs/samples/prometheus-rules.yml"


def test_the_alert_rules_select_problems_of_every_kind_at_both_levels():
    selectors = re.findall(r"expr: .*\bpolity_problem\{(.*?)\}", RULES.read_text())
    assert sorted(selectors) == ['level="error"', 'level="warning"']


def test_the_status_package_uses_exactly_the_known_problem_kinds():
    used = set()
    for path in (ROOT / "polity_cli/monitoring/status").glob("*.py"):
        source = path.read_text()
        used |= {ProblemKind[name] for name in re.findall(r"ProblemKind\.([A-Z_]+)", source)}
        for call in ast.walk(ast.parse(source)):
            match call:
                case ast.Call(func=ast.Name("Problem"), args=[_, ast.Constant(kind), *_]):
                    used.add(kind)
    assert used == set(ProblemKind)


def test_each_kind_of_problem_has_one_section():
    sections = re.findall(r"^### ([a-z_]+)$", PAGE.read_text(), re.MULTILINE)
    assert sorted(sections) == sorted({*ProblemKind, *IncidentKind})


def test_each_alert_points_to_a_section():
    for alert in RULES.read_text().split("- alert: ")[1:]:
        page, anchor = re.search(r'runbook: "(.+)#(.+)"', alert).groups()
        assert anchor.startswith("{{") or anchor in anchors(ROOT / page)


@pytest.mark.slow
def test_an_alert_names_the_runbook_of_its_problem(tmp_path):
    demand(None if shutil.which("promtool") else "there is no `promtool`; `scripts/setup --all` installs it")
    summary = "polity reports an error for db; run `polity status`"
    kinds = {"a": "blocked", "b": "down"}
    alerts = [
        {
            "exp_labels": {"role": "db", "severity": "critical", "cluster": cluster},
            "exp_annotations": {"summary": summary, "runbook": f"docs/operations/troubleshooting.md#{kind}"},
        }
        for cluster, kind in kinds.items()
    ]
    test = {
        "interval": "1m",
        "input_series": [
            {
                "series": f'polity_problem{{level="error",kind="{kind}",role="db",cluster="{cluster}"}}',
                "values": "1x9",
            }
            for cluster, kind in kinds.items()
        ],
        "alert_rule_test": [{"eval_time": "5m", "alertname": "PolityWorkNotDone", "exp_alerts": alerts}],
    }
    (file := tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", file], check=True)


def test_the_page_on_status_links_each_kind():
    assert set(ProblemKind) <= set(
        re.findall(r"troubleshooting.md#(\w+)", (ROOT / "docs/reference/status.md").read_text())
    )
