"""The metrics, and the alerts and the dashboard that use them."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from polity_cli.core.config import settings
from polity_cli.core.config.paths import file_of
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.monitoring.http.durations import Durations
from polity_cli.monitoring.http.metrics import Metrics
from polity_cli.monitoring.status.work import Level, Problem, Work
from polity_cli.roles.watch.outbox import Outbox
from tests.monitoring.status.statuses import AT, STATUS
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[3] / "docs" / "samples"
RUN = {"node": "n1", "term": 1, "ended": AT, "reason": ""}
SLOTS = [
    {"role": "backup", "slot": "8", "fate": "ended", "begun": AT, "exit_code": 1, **RUN},
    {"role": "report", "slot": "8", "fate": "running", "begun": AT, "exit_code": None, **RUN},
    {"role": "backup", "slot": "7", "fate": "ended", "begun": "2026-11-01T12:00:00Z", "exit_code": 0, **RUN},
]
ROLES = [
    *STATUS["roles"][-2:],
    {**STATUS["roles"][0], "role": 'a "b"\\', "holder": None, "holder_status": None},
]


@pytest.fixture
def metrics(tmp_path):
    """Metrics of n1, which has a ledger, one delivery to make, and two operations behind it."""
    here = settings.load(environ={"POLITY_STATE_DIR": str(tmp_path), "POLITY_CONFIG": "/dev/null"})
    Ledger.open(ledger_path(here.state_dir, here.namespace, "n1"), "n1").close()
    outbox = Outbox(file_of(here.state_dir, here.namespace, "n1", "watch"), ["webhook", "exec"])
    outbox.set_polity("p")
    outbox.add("p", "db", 1, "n1", seen=AT, node="n1")
    outbox.mark_delivered("exec", outbox.pending("exec")[0])
    durations = Durations()
    durations.add(Purpose.ELECT, Verdict.WON, 0.02)
    durations.add(Purpose.ELECT, Verdict.WON, 70)
    yield Metrics(here, durations)
    outbox.close()


def samples(text):
    """The values, each by its name and its labels in the order of their names."""
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text.decode())
        for sample in family.samples
    }


def test_metrics_have_the_expected_values_with_a_quorum(metrics):
    found = samples(metrics.text(STATUS | {"roles": ROLES, "slots": SLOTS}))
    held, gone = ROLES[0]["role"], ROLES[1]["role"]
    at = found["polity_role_changed_timestamp_seconds", held]
    expected = {
        ("polity_has_quorum",): 1,
        ("polity_quorum_voters",): 2,
        ("polity_voters_may_fail",): 0,
        ("polity_voters", "answers"): 2,
        ("polity_voters", "silent"): 1,
        ("polity_voter_up", "n3"): 0,
        ("polity_roles", "held"): 1,
        ("polity_roles", "holder_gone"): 1,
        ("polity_roles", "vacant"): 1,
        ("polity_role_term", "n2", held): 1,
        ("polity_role_term", "", 'a "b"\\'): 1,
        ("polity_role_holder_gone", "n3", gone): 1,
        ("polity_slot_begun_timestamp_seconds", "failed", "backup"): at,
        ("polity_slot_begun_timestamp_seconds", "running", "report"): at,
        ("polity_watch_pending", "webhook"): 1,
        ("polity_watch_pending", "exec"): 0,
        ("polity_ledger_healthy",): 1,
        ("polity_operation_duration_seconds_bucket", "0.01", "elect", "won"): 0,
        ("polity_operation_duration_seconds_bucket", "10.0", "elect", "won"): 1,
        ("polity_operation_duration_seconds_count", "elect", "won"): 2,
    }
    assert {key: found.get(key) for key in expected} == expected
    assert at == 1796126400
    assert ("polity_slot_begun_timestamp_seconds", "done", "backup") not in found


@pytest.mark.parametrize("has_quorum", [False, True])
def test_roles_have_no_metrics_without_a_role_listing(metrics, has_quorum):
    voter_list = STATUS["electorate"] | {"has_quorum": has_quorum}
    found = samples(metrics.text(STATUS | {"outcome": "no_quorum", "electorate": voter_list}))
    assert found["polity_has_quorum",] == has_quorum
    assert not [key for key in found if key[0].startswith(("polity_role", "polity_slot"))]


def test_generated_role_names_do_not_flood_prometheus(metrics):
    roles = [{**STATUS["roles"][0], "role": f"job-{n}"} for n in range(1500)] + [ROLES[1]]
    found = samples(metrics.text(STATUS | {"roles": roles}))
    assert found["polity_roles", "held"] == 1500
    assert sum(key[0] == "polity_role_term" for key in found) == 1000
    assert found["polity_role_holder_gone", "n3", ROLES[1]["role"]] == 1, "its alarm is needed all the same"


def test_no_limit_drops_a_role_without_a_leader(metrics):
    roles = [{**STATUS["roles"][0], "role": f"lock-{n}"} for n in range(1500)]
    roles.append({**ROLES[2], "role": "primary", "is_leaderless": True})
    found = samples(metrics.text(STATUS | {"roles": roles, "may_omit_roles": True}))
    assert (found["polity_role_term", "", "primary"], found["polity_vacant_roles_omitted",]) == (1, 1)


def test_samples_follow_the_roles(metrics):
    def terms(*roles):
        found = samples(metrics.text(STATUS | {"roles": list(roles)}))
        return [(*key[1:], value) for key, value in found.items() if key[0] == "polity_role_term"]

    a, b, c = ({**ROLES[0], "role": role, "holder": "n\n1"} for role in "abc")
    assert terms(a, c) == [("n\n1", "a", 1), ("n\n1", "c", 1)]
    assert terms(a | {"term": 3}, b, c) == [("n\n1", "a", 3), ("n\n1", "b", 1), ("n\n1", "c", 1)]
    assert terms(c) == [("n\n1", "c", 1)]


def test_idle_roles_and_waiters_have_samples(metrics):
    roles = [
        ROLES[0] | {"role": "web", "idle": "no_run", "waiting": ["n3", "n1"]},
        ROLES[1] | {"waiting": None},
    ]
    found = samples(metrics.text(STATUS | {"roles": roles}))
    assert {key: value for key, value in found.items() if "idle" in key[0] or "waiter" in key[0]} == {
        ("polity_role_idle", "n2", "web"): 1,
        ("polity_role_waiter_position", "web", "n3"): 1,
        ("polity_role_waiter_position", "web", "n1"): 2,
    }


def test_each_problem_has_one_sample(metrics):
    unfit = Problem(Level.WARNING, "unfit", "web", "", "")
    work = Work([Problem(Level.ERROR, "down", "web", "", ""), unfit, unfit]).data()
    lines = metrics.text(STATUS | {"work": work}).decode().splitlines()
    assert [line for line in lines if line.startswith("polity_problem")] == [
        'polity_problems{level="error"} 1.0',
        'polity_problems{level="warning"} 2.0',
        'polity_problem{kind="down",level="error",role="web"} 1.0',
        'polity_problem{kind="unfit",level="warning",role="web"} 1.0',
    ]


def test_a_node_has_one_sample_while_its_ledger_is_replaced(metrics):
    new, *others = STATUS["electorate"]["voters"]
    voter_list = STATUS["electorate"] | {"voters": [new, new | {"answers": False}, *others]}
    text = metrics.text(STATUS | {"electorate": voter_list}).decode()
    assert re.findall(r'polity_voter_up\{voter="n1"\} (.*)', text) == ["1.0"]


def expressions():
    """The queries of the dashboard."""
    dashboard = json.loads((SAMPLES / "grafana-dashboard.json").read_text())
    return [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]


def test_the_sample_files_use_only_metrics_that_exist(metrics):
    roles = [*ROLES, ROLES[0] | {"role": "web", "idle": "no_run", "waiting": ["n3"]}]
    text = metrics.text(STATUS | {"roles": roles, "slots": SLOTS})
    known = {key[0] for key in samples(text)}
    rules = (SAMPLES / "prometheus-rules.yml").read_text()
    asked = set(re.findall(r"\bpolity_\w+", "\n".join([rules, *expressions()])))
    assert len(asked) > 10
    assert asked <= known


def test_the_table_of_metrics_is_complete(metrics):
    text = metrics.text(STATUS | {"roles": ROLES, "slots": SLOTS}).decode()
    names = {family.name for family in text_string_to_metric_families(text)}
    table = re.findall(
        r"^\| (`polity_.*?) \|", (SAMPLES.parent / "operations/http.md").read_text(), re.MULTILINE
    )
    assert set(re.findall(r"polity_\w+", " ".join(table))) == {name for name in names if "polity" in name}


@pytest.mark.slow
def test_promtool_accepts_metrics_and_alerts(metrics):
    demand(None if shutil.which("promtool") else "promtool is missing")
    text = metrics.text(STATUS | {"roles": ROLES, "slots": SLOTS})
    subprocess.run(["promtool", "check", "metrics"], input=text, check=True)
    subprocess.run(["promtool", "check", "rules", SAMPLES / "prometheus-rules.yml"], check=True)


@pytest.mark.slow
def test_a_partitioned_node_raises_the_right_alerts(tmp_path):
    demand(None if shutil.which("promtool") else "promtool is missing")
    series = {
        'polity_has_quorum{instance="n1"}': 1,
        'polity_has_quorum{instance="n3"}': 0,
        'polity_voters_may_fail{instance="n1"}': 1,
        'polity_voters_may_fail{instance="n3"}': 0,
        'polity_voter_up{instance="n1", voter="n1"}': 1,
        'polity_voter_up{instance="n1", voter="n3"}': 0,
        'polity_voter_up{instance="n3", voter="n1"}': 0,
        'polity_voter_up{instance="n3", voter="n3"}': 1,
    }
    expected = {
        "PolityNoQuorum": [
            (
                {"instance": "n3", "severity": "critical"},
                "n3 cannot reach a quorum, so it cannot hold elections or fail over",
            )
        ],
        "PolityVoterSilent": [
            ({"voter": "n3", "severity": "warning"}, "Voter n3 is not responding; run `polity doctor` there"),
        ],
    }
    runbooks = {
        "PolityNoQuorum": "docs/operations/troubleshooting.md#no_quorum",
        "PolityVoterSilent": "docs/operations/troubleshooting.md#a-node-does-not-answer",
    }
    alerts = [
        {
            "eval_time": "8m",
            "alertname": name,
            "exp_alerts": [
                {"exp_labels": labels, "exp_annotations": {"summary": text, "runbook": runbooks[name]}}
                for labels, text in found
            ],
        }
        for name, found in expected.items()
    ]
    values = [{"series": name, "values": f"{value}x9"} for name, value in series.items()]
    test = {"interval": "1m", "input_series": values, "alert_rule_test": alerts}
    rules = [str(SAMPLES / "prometheus-rules.yml")]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": rules, "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)


def promtool_expects(folder, series, query, at, expected):
    """Check the result of a query, a dict from labels to value, on series that have a value each minute."""
    demand(None if shutil.which("promtool") else "promtool is missing")
    results = [{"labels": labels, "value": value} for labels, value in expected.items()]
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": at, "exp_samples": results}],
    }
    rules = [str(SAMPLES / "prometheus-rules.yml")]
    (folder / "test.yml").write_text(json.dumps({"rule_files": rules, "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", folder / "test.yml"], check=True)


UP = {'up{job="polity"}': "1x1600", 'polity_has_quorum{job="polity"}': "1x1600"}
DOWN = {'polity_problem{level="error", kind="down", role="web"}': "1x20"}
LARGE = {f'{name}{{job="polity", instance="n1"}}': "1x10" for name in ("up", "polity_has_quorum")}
N4 = '{job="polity", instance="n4"}'
"""A node of a large cluster, on which only /node-metrics is scraped."""
NO_SPARE = {'polity_problem{level="warning", kind="no_spare", role=""}': "1x20"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("series", "at", "alerts"),
    [
        (UP, "26h", []),
        ({'up{job="node"}': "1x10"}, "10m", ["PolityNoMetrics"]),
        ({'up{job="polity"}': "0x10"}, "10m", ["PolityAgentDown", "PolityNoMetrics"]),
        (LARGE | {f"up{N4}": "1x10"}, "10m", []),
        (LARGE | {f"up{N4}": "0x10"}, "10m", ["PolityAgentDown"]),
        (LARGE | {f"up{N4}": "1x10", f"polity_ledger_healthy{N4}": "0x10"}, "10m", ["PolityLedgerDamaged"]),
        ({'up{job="polity", instance="n1"}': "0x10", f"up{N4}": "1x10"}, "3m", ["PolityNoMetrics"]),
        (UP | DOWN, "1m", []),
        (UP | DOWN, "3m", ["PolityWorkNotDone"]),
        (UP | NO_SPARE, "5m", []),
        (UP | NO_SPARE, "11m", ["PolityWorkAtRisk"]),
    ],
)
def test_an_alert_fires_whenever_a_service_or_job_is_not_working(tmp_path, series, at, alerts):
    query = 'count by (alertname) (ALERTS{alertstate="firing"})'
    promtool_expects(tmp_path, series, query, at, {f'{{alertname="{name}"}}': 1 for name in alerts})


@pytest.mark.slow
def test_the_dashboard_shows_one_holder_while_agents_differ(tmp_path):
    series = {
        'polity_role_term{instance="n1", role="web", holder="n1"}': "1",
        'polity_role_term{instance="n2", role="web", holder="n2"}': "3",
    }
    (query,) = (query for query in expressions() if "polity_role_term" in query)
    promtool_expects(tmp_path, series, query, "0m", {'{role="web", holder="n2"}': 3})


def test_each_alert_has_a_severity():
    for alert in (SAMPLES / "prometheus-rules.yml").read_text().split("- alert: ")[1:]:
        assert re.search(r"labels:\n +severity: (critical|warning)\n", alert), alert


@pytest.mark.slow
@pytest.mark.parametrize("label", ["job", "cluster", "site"])
def test_one_cluster_does_not_hide_the_alerts_of_another(tmp_path, label):
    """The clusters have the same node names and roles. All agents of cluster c are down."""
    series = {}
    for cluster in "abc":
        job = "" if label == "job" else 'job="polity", '
        target = f'{job}{label}="polity-{cluster}", instance="n1"'
        series[f"up{{{target}}}"] = f"{int(cluster != 'c')}x20"
        if cluster != "c":
            series[f"polity_has_quorum{{{target}}}"] = "1x20"
            series[f'polity_voter_up{{{target}, voter="n2"}}'] = f"{int(cluster == 'a')}x20"
            series[f'polity_problem{{{target}, level="error", kind="down", role="web"}}'] = "1x20"
            series[f'polity_problem{{{target}, level="warning", kind="no_spare"}}'] = "1x20"
    firing = {"AgentDown": "c", "NoMetrics": "c", "VoterSilent": "b", "WorkNotDone": "ab", "WorkAtRisk": "ab"}
    expected = {
        f'{{alertname="Polity{name}", {label}="polity-{cluster}"}}': 1
        for name, clusters in firing.items()
        for cluster in clusters
    }
    query = f'count by (alertname, {label}) (ALERTS{{alertstate="firing"}})'
    promtool_expects(tmp_path, series, query, "15m", expected)
