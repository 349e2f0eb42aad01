"""Tests the warnings about a [roles.NAME] table whose `only_if` would be skipped silently."""

import logging

import pytest

from polity_cli import Polity
from polity_cli.core.config import environment, table_warnings
from polity_cli.core.config.settings import load
from polity_cli.core.config.table_warnings import table_warning

ONLY_IF = '[roles.web]\nonly_if = "false"\n'


@pytest.fixture
def warning(tmp_path, monkeypatch):
    """Return a function that writes the system's and the user's file, and returns the warning for `web`."""
    system, user = tmp_path / "system.toml", tmp_path / "polity" / "polity.toml"
    user.parent.mkdir()
    monkeypatch.setattr("os.geteuid", lambda: 0)
    for module in environment, table_warnings:
        monkeypatch.setattr(module, "SYSTEM_CONFIG", str(system))

    def warning(system_text, user_text, **variables):
        for path, text in (system, system_text), (user, user_text):
            if text is not None:
                path.write_text(text)
        environ = {"XDG_CONFIG_HOME": str(tmp_path), **variables}
        return table_warning(load(environ=environ), "web", environ)

    warning.user_file = str(user)
    return warning


@pytest.mark.parametrize("system_text", ["", "[roles.web]\npriority = 1\n"])
def test_an_only_if_that_the_systems_file_hides_from_root_is_reported_and_the_hint_ends_that(
    warning, system_text
):
    text = warning(system_text, ONLY_IF)
    assert text.startswith(f"the only_if for web in {warning.user_file} does not apply")
    assert text.endswith(f"set POLITY_CONFIG={warning.user_file}")
    assert warning(system_text, ONLY_IF, POLITY_CONFIG=warning.user_file) is None


@pytest.mark.parametrize(
    ("system_text", "user_text"),
    [
        (None, ONLY_IF),
        ("", None),
        (ONLY_IF, ONLY_IF),
        ("", "[roles.web]\npriority = 1\n"),
        ("", ONLY_IF.replace("web", "db")),
        ("", "not = valid = toml"),
    ],
)
def test_nothing_is_reported_unless_a_check_is_skipped(warning, system_text, user_text):
    assert warning(system_text, user_text) is None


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
