"""An answer of `/status`, from which tests make pages and metrics."""

from polity_cli.monitoring.status.work import Level, Problem, Work

AT = "2026-12-01T12:00:00Z"
VOTER = {
    "voter": "00",
    "enrolled": True,
    "joins": False,
    "leaves": False,
    "set_back": False,
    "can_write": None,
    "disk_fault": "",
}
STATUS = {
    "node": "n1",
    "outcome": "told",
    "error": "",
    "hint": "",
    "is_unfounded": False,
    "asked": AT,
    "confirmed": AT,
    "electorate": {
        "polity": "00",
        "epoch": 1,
        "quorum": 2,
        "population": 3,
        "may_fail": 0,
        "spares": [],
        "zones": [],
        "may_fail_at_most": 1,
        "has_quorum": True,
        "is_changing": False,
        "rule": "more than 50 %",
        "voters": [
            {"node": node, "status": status, "answers": status == "alive", **VOTER}
            for node, status in (("n1", "alive"), ("n2", "alive"), ("n3", "failed"))
        ],
        "hint": "Run `polity doctor` there.",
    },
    "work": Work([Problem(Level.WARNING, "no_spare", None, "the quorum is lost", "")]).data(),
    "overview": [],
    "nodes": [],
    "addresses": {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "2001:db8:1234:5678:9abc:def0:1234:3"},
    "roles": [
        {
            "role": f"shard-{n:03}-" + "x" * 60,
            "holder": {1: "n4", 499: "n3"}.get(n, "n2"),
            "term": 1,
            "holder_status": {1: None, 499: "failed"}.get(n, "alive"),
            "since": AT,
            "reason": "",
            "waiting": [],
            "idle": None,
            "recall": None,
            "is_elected": False,
            "is_leaderless": False,
        }
        for n in range(500)
    ],
    "may_omit_roles": False,
    "changes": [],
    "slots": [],
}
