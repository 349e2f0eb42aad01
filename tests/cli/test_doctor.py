"""`polity doctor`: its exit codes and findings, without an agent and on a healthy node."""

from __future__ import annotations

from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask
from tests.cluster.commands import ledger_of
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
    assert "`polity agent --vote --detach --namespace db`" in hints["tag"]
    unfounded = ask(nodes["n1"], "found", "--timeout", "1", "--namespace", "db", code=8)
    assert "`POLITY_NAMESPACE=db polity agent --vote --detach`" in unfounded["hint"]


def test_doctor_distinguishes_a_damaged_ledger_from_a_missing_one(nodes: DevCluster, tmp_path: Path) -> None:
    (tmp_path / ledger_of(nodes["n1"]).name).write_bytes(b"this is no ledger at all" * 100)
    answer = ask(nodes["n1"], "doctor", "--state-dir", str(tmp_path), code=8)
    findings = {finding["check"]: finding for finding in answer["findings"]}
    assert findings["ledger"]["level"] == "FAIL"
    assert findings["voter"]["text"].startswith("answers in ")  # however busy it is
    elsewhere = ask(nodes["n1"], "doctor", "--state-dir", str(nodes["n2"].state_dir), code=0)
    assert {f["check"]: f["level"] for f in elsewhere["findings"]}["ledger"] == "warn"
