"""Words the findings of `polity doctor` for people. Programs read the JSON, whose names are fixed."""

from collections.abc import Sequence

from polity_cli.doctor.finding import FAIL, WARN, Finding

_LABELS = {
    "alone": "serf",
    "answers": "node name",
    "automatic changes": "automatic voter changes",
    "copies": "copied ledger",
    "direct": "direct connections",
    "electorate": "voter list",
    "enrolment": "vote",
    "keys": "encryption keys",
    "machine": "node identity",
    "memory": "state directory",
    "notify": "notifications",
    "polities": "other cluster",
    "record": "voter list",
    "rpc token": "RPC token",
    "set back": "rolled-back ledger",
    "status": "serf",
    "succession": "failover",
    "tag": "voter tag",
    "units": "services",
    "writes": "disk",
}
"""The manual's word for each check that has another name in JSON."""


def label_of(finding: Finding) -> str:
    return _LABELS.get(finding.check, finding.check)


def labels_at(level: str, findings: Sequence[Finding]) -> list[str]:
    """Return the labels of the findings of one level, each once."""
    return list(dict.fromkeys(label_of(finding) for finding in findings if finding.level == level))


def verdict(findings: Sequence[Finding]) -> str:
    """Return the last line of the output, which sums up the findings."""
    if failed := labels_at(FAIL, findings):
        return f"This node has problems: see the lines marked FAIL ({', '.join(failed)})."
    if warned := labels_at(WARN, findings):
        return f"No check has failed, but see the lines marked warn ({', '.join(warned)})."
    return "This node is healthy: all checks have passed."
