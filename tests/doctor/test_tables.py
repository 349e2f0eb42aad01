"""`polity doctor` on tables of the configuration file that no program on the node uses."""

import tomllib
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings, load
from polity_cli.doctor.finding import OK, WARN
from polity_cli.doctor.tables import check_roles, check_tables, check_voters_table
from polity_cli.roles.failover.service import lock_failover
from polity_cli.roles.watch.outbox import Outbox
from tests.support.commands import polity

HOOK = dict.fromkeys(("query:polity", "user:polity"), "polity-hook")
HEARS = HOOK | dict.fromkeys(("member-join:", "member-failed:"), "polity-hook")
ONLY_CALLS = HOOK | {"member-failed:": "POLITY_CONFIG=/dev/null polity-hook"}


def settings(folder: Path, text: str) -> Settings:
    path = folder / "polity.toml"
    path.write_text(text)
    return load(config=str(path), environ={"POLITY_STATE_DIR": str(folder)})


@pytest.mark.parametrize(
    ("handlers", "is_used"), [(HOOK, False), (ONLY_CALLS, False), (HEARS, True), ({}, True)]
)
def test_a_role_that_no_hook_takes_over_is_a_finding(
    tmp_path: Path, handlers: dict[str, str], is_used: bool
) -> None:
    """Without a hook, an agent is expected to do it."""
    found = list(check_tables(settings(tmp_path, "[roles.primary]\ncandidate = true\n"), "n1", handlers))
    assert [finding.check for finding in found] == ([] if is_used else ["succession"])
    assert all("[roles.primary]" in finding.text for finding in found)


def test_a_watcher_that_no_agent_runs_is_a_finding(tmp_path: Path) -> None:
    table = settings(tmp_path, '[watch]\nexec = "true"\n')
    assert [finding.check for finding in check_tables(table, "n1", HEARS)] == ["watch"]
    assert not list(check_tables(table, "n1", {}))


def test_a_missing_webhook_secret_is_a_finding(tmp_path: Path) -> None:
    text = f'[watch]\nwebhook = "https://example.org/"\nsecret_file = "{tmp_path}/secret"\n'
    (found,) = check_tables(settings(tmp_path, text), "n1", {})
    assert "cannot read the webhook's secret" in found.text
    (tmp_path / "secret").write_text("s" * 64)
    assert not list(check_tables(settings(tmp_path, text), "n1", {}))


def test_an_agent_running_alongside_the_hook_uses_the_tables(tmp_path: Path) -> None:
    table = settings(tmp_path, '[watch]\nexec = "true"\n[roles.primary]\ncandidate = true\n')
    place = table.state_dir, table.namespace, "n1"
    lock = lock_failover(*place)
    assert lock is not None
    with closing(lock), closing(Outbox(file_of(*place, "watch"), ("exec",))):
        assert not list(check_tables(table, "n1", HOOK))
        assert len(list(check_tables(table, "n2", HOOK))) == 2, "the lock of another node"
    assert len(list(check_tables(table, "n1", HOOK))) == 2


@pytest.mark.parametrize(
    ("table", "said"),
    [
        ("", "left Serf are removed after 900 s, failed ones stay"),
        ("leave_grace_s = 0\nstrike_failed_after_s = 0", "left Serf are removed at once, failed ones stay"),
        ("strike_failed_after_s = '12h'", "failed ones after 43200 s"),
        ("tend_every_s = 0", "none, because tend_every_s is 0"),
    ],
)
def test_doctor_explains_the_effect_of_the_voters_table(tmp_path: Path, table: str, said: str) -> None:
    assert said in check_voters_table(settings(tmp_path, f"[voters]\n{table}\n").reconcile).text


def test_a_table_that_applies_to_no_role_in_use_is_a_finding() -> None:
    policies = tuple(map(FailoverPolicy, ("web", "Db", "cafe\u0301", "next")))
    settings = Settings("", None, "", "polity", "polity.toml", roles=policies)
    findings = list(check_roles(settings, ["web", "db", "café"]))
    assert [(finding.level, finding.text.partition(" ")[0]) for finding in findings] == [
        (WARN, "[roles.Db]"),
        (OK, "[roles.next]"),
    ]
    assert findings[0].advice == 'write [roles."db"] in polity.toml'


def test_names_that_are_hard_to_type_are_findings() -> None:
    settings = Settings("", None, "", "polity", None)
    double, invisible = check_roles(settings, ["cafe\u0301", "café", "web", "web\u200b"])
    assert "2 Unicode forms of the name café" in double.text
    assert (invisible.level, invisible.advice[-17:]) == (WARN, r" $'web\U0000200b'")


def test_a_table_that_matches_only_the_visible_form_of_a_role_name_is_a_finding() -> None:
    settings = Settings("", None, "", "polity", "polity.toml", roles=(FailoverPolicy("my job"),))
    table = list(check_roles(settings, ["my\u00a0job"]))[-1]
    assert table.level == WARN
    assert r"[roles.my job] does not apply to $'my\U000000a0job'" in table.text
    line = table.advice.removeprefix("write ").partition(" in ")[0]
    assert tomllib.loads(line) == {"roles": {"my\u00a0job": {}}}


def test_a_table_that_only_restricts_needs_no_handler(tmp_path: Path) -> None:
    assert not list(check_tables(settings(tmp_path, "[roles.backup]\npriority = 1\n"), "n1", HOOK))


@pytest.mark.parametrize("command", ["doctor", "agent --check"])
def test_the_effect_of_each_table_is_shown(tmp_path: Path, command: str) -> None:
    text = "[roles.a]\ncandidate = true\n[roles.b]\npriority = 1\n[roles.c]\ncandidate = false\nrecall = true"
    output = " ".join(polity(*command.split(), "--config", settings(tmp_path, text).config).stdout.split())
    assert "[roles.a] makes the agent request the role" in output
    assert "[roles.b] only restricts" in output
    assert "[roles.c] makes the agent recall the role" in output
