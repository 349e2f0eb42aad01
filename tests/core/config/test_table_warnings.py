"""Tests the warnings about a [roles.NAME] table whose `only_if` would be skipped silently."""

import logging

from polity_cli import Polity


def test_elections_and_holds_report_a_misspelt_table(shared_cluster, tmp_path, monkeypatch, caplog):
    node = shared_cluster(3, voters="agent").nodes[0]
    config = tmp_path / "polity.toml"
    config.write_text('[roles.Misspelt]\nonly_if = "false"\n[roles.Locked]\nonly_if = "false"\n')
    monkeypatch.setenv("POLITY_CONFIG", str(config))
    expected = "the [roles.Misspelt] table does not apply to misspelt: names are case-sensitive"

    assert node.polity("elect", "first").returncode == 0
    done = node.polity("elect", "misspelt", "--quiet", "--config", str(config))
    assert (done.returncode, done.stderr) == (0, f"polity: {expected}\n")

    with caplog.at_level(logging.WARNING), Polity(rpc_addr=node.rpc_addr, state_dir=node.state_dir) as polity:
        for _ in range(2):
            polity.run_election("misspelt").result()
            polity.hold("locked")
    assert [text for text in caplog.messages if "does not apply" in text] == [
        expected,
        "the [roles.Locked] table does not apply to locked: names are case-sensitive",
    ]
