"""What `polity service add` prints."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from polity_cli.cli.common import terminal
from polity_cli.cli.services import add
from polity_cli.services.units.setup.outcome import AddOutcome
from tests.setup.paper_node import paper_node

RESULT = "n1 is standing by for web"


@pytest.mark.parametrize("options", [[], ["--verbose"]])
def test_the_result_comes_first_and_the_files_only_on_request(tmp_path, monkeypatch, options):
    lines = []
    monkeypatch.setattr(terminal, "say", lines.append)
    monkeypatch.setattr(terminal, "write_answer", lambda text: lines.append(text) or True)
    monkeypatch.setattr(add.layout, "changing", nullcontext)
    monkeypatch.setattr(add.inspection, "check_systemd", Mock())
    monkeypatch.setattr(add.OutcomeWatcher, "wait", lambda *_, **__: (AddOutcome.STANDING_BY, RESULT))
    for name in ("_checked_session", "_install", "_warn", "failed_adoption", "install", "uninstall"):
        monkeypatch.setattr(add, name, Mock())
    with paper_node(tmp_path) as node:
        code, _, _ = node.polity("service", "add", "web", *options)
    assert (code, lines[0]) == (0, RESULT)
    files = [f"wrote {path}" for path in node.planned.written]
    assert files
    assert [line for line in lines if line.startswith("wrote")] == (files if options else [])
