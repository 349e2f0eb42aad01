"""`polity doctor`: its exit codes and findings, without an agent and on a healthy node."""

from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster
from polity_cli.doctor.finding import Finding
from polity_cli.doctor.text import verdict
from tests.cli.on_nodes import ask, run
from tests.real.cluster.commands import ledger_of
from tests.support.clusters import ClusterFactory
from tests.support.commands import answer_of, polity


def test_an_invalid_configuration_is_the_only_finding(tmp_path: Path) -> None:
    done = polity("doctor", "--json", "--config", str(tmp_path / "none.toml"))
    assert done.returncode == 8
    (finding,) = answer_of(done)["findings"]
    assert (finding["check"], finding["level"]) == ("configuration", "FAIL")


@pytest.mark.slow
def test_a_missing_agent_is_a_finding_with_advice(tmp_path: Path) -> None:
    done = polity("doctor", "--json", POLITY_STATE_DIR=str(tmp_path))
    assert done.returncode == 7
    findings = {finding["check"]: finding for finding in answer_of(done)["findings"]}
    assert findings["serf"]["level"] == "FAIL"
    assert findings["serf"]["advice"]
    assert "state directory" in findings
    text = polity("doctor", POLITY_STATE_DIR=str(tmp_path))
    assert text.returncode == 7
    assert "FAIL  serf: " in text.stdout
    assert text.stdout.endswith("This node has problems: see the lines marked FAIL (serf).\n")


def test_doctor_passes_a_healthy_node(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "doctor", "--state-dir", str(nodes["n1"].state_dir), code=0)
    levels = {finding["check"]: finding["level"] for finding in answer["findings"]}
    assert answer["outcome"] == "fit"
    for check in ("configuration", "serf", "tag", "ledger", "voter", "record", "enrolment", "quorum", "hook"):
        assert levels[check] == "ok", answer


@pytest.mark.slow
def test_hints_include_the_namespace(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "doctor", "--namespace", "db", code=8)
    hints = {finding["check"]: finding["advice"] for finding in answer["findings"]}
    assert "`polity agent --install --vote --namespace db`" in hints["tag"]
    without_cluster = ask(nodes["n1"], "found", "--timeout", "1", "--namespace", "db", code=8)
    assert "`POLITY_NAMESPACE=db polity agent --install`" in without_cluster["hint"]


def test_doctor_distinguishes_a_damaged_ledger_from_a_missing_one(nodes: DevCluster, tmp_path: Path) -> None:
    (tmp_path / ledger_of(nodes["n1"]).name).write_bytes(b"this is no ledger at all" * 100)
    answer = ask(nodes["n1"], "doctor", "--state-dir", str(tmp_path), code=8)
    findings = {finding["check"]: finding for finding in answer["findings"]}
    assert findings["ledger"]["level"] == "FAIL"
    assert findings["voter"]["text"].startswith("answers in ")  # however busy it is
    elsewhere = ask(nodes["n1"], "doctor", "--state-dir", str(nodes["n2"].state_dir), code=0)
    assert {f["check"]: f["level"] for f in elsewhere["findings"]}["ledger"] == "warn"


def test_the_text_ends_with_a_verdict_and_uses_the_manuals_words(nodes: DevCluster) -> None:
    *lines, _, last = run(nodes["n1"], "doctor", code=0)[0].splitlines()
    labels = {line[6:].partition(":")[0] for line in lines if line[0] != " "}
    assert {"voter list", "vote", "voter tag"} <= labels
    assert not {"record", "enrolment", "electorate", "tag"} & labels
    assert last.startswith(("This node is healthy", "No check has failed"))


@pytest.mark.parametrize(
    ("level", "words"),
    [
        ("ok", "This node is healthy: all checks have passed."),
        ("warn", "No check has failed, but see the lines marked warn (voter list)."),
        ("FAIL", "This node has problems: see the lines marked FAIL (voter list)."),
    ],
)
def test_the_verdict_lists_the_worst_checks(level: str, words: str) -> None:
    findings = [Finding("serf", "ok", ""), Finding("electorate", level, ""), Finding("record", level, "")]
    assert verdict(findings) == words


@pytest.mark.slow
@pytest.mark.parametrize("voters", ["agent", "hook"])
def test_only_the_json_has_the_hook_of_a_node_that_uses_none(cluster: ClusterFactory, voters: str) -> None:
    node = cluster(1, voters=voters)["n1"]
    assert ("  hook: " in node.polity("doctor").stdout) == (voters == "hook")
    last = answer_of(node.polity("doctor", "--json"))["findings"][-1]
    assert (last["check"], list(last)) == ("hook", ["check", "level", "text", "advice"])
