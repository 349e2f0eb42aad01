"""Findings that several checks share."""

from polity_cli.core.consensus.rollback import rollback_advice
from polity_cli.doctor.finding import FAIL, rollback


def test_a_rollback_is_a_failure_that_lists_the_nodes_and_puts_the_fix_in_the_advice():
    finding = rollback("ledgers", ["n2", "n3"])
    assert (finding.check, finding.level) == ("ledgers", FAIL)
    assert "n2, n3" in finding.text
    assert f"{finding.text}. {finding.advice}" == rollback_advice(["n2", "n3"])


def test_the_dots_of_a_host_name_do_not_end_the_text():
    assert "db1.example.org" in rollback("ledgers", ["db1.example.org"]).text
