"""All clients in the agent share its dialer, and so one snapshot of Serf's members."""

import ast

from tests.support.imports import PACKAGE

FOLDERS = "monitoring/http", "monitoring/notify", "roles/failover", "roles/watch"


def test_each_client_of_the_agent_is_given_a_dialer():
    paths = [
        PACKAGE / "agent/daemon.py",
        *(path for name in FOLDERS for path in (PACKAGE / name).rglob("*.py")),
    ]
    needed = {"Client": "dialer", "Status": "client"}
    calls = {
        f"{path.relative_to(PACKAGE)}:{node.lineno}": needed[name] in {word.arg for word in node.keywords}
        for path in paths
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and (name := ast.unparse(node.func)) in needed
    }
    assert calls
    assert [place for place, is_given in calls.items() if not is_given] == []
