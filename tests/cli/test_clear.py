"""`polity clear` succeeds only if every agent has acknowledged it."""

import json

from polity_cli.cli.common.interruption import Interruption
from polity_cli.cli.group import cli
from polity_cli.cli.monitoring import clear


def test_an_agent_that_does_not_answer_is_an_error(nodes, monkeypatch, capsys):
    n1 = nodes["n1"]
    words = ["clear", "web", "--json", "--rpc-addr", n1.rpc_addr, "--state-dir", str(n1.state_dir)]
    ask = clear.clear_role
    monkeypatch.setattr(
        clear, "clear_role", lambda session, role, _, **more: ask(session, role, ["n1"], **more)
    )
    for method in ("listen", "defer_signals"):  # the signals are pytest's
        monkeypatch.setattr(Interruption, method, lambda *_: None)
    assert cli.main(words, standalone_mode=False) == 8
    assert json.loads(capsys.readouterr().out)["silent"] == ["n2", "n3"]
