"""The warnings about a readable token, missing encryption and an outdated agent."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.config.settings import Settings
from polity_cli.devcluster import wait_for
from polity_cli.doctor import exposure
from polity_cli.serf.config import SerfConfig
from tests.doctor.on_nodes import found
from tests.real.cluster.commands import ask, ok
from tests.support.releases import LATEST, exported, replace_agent

SETTINGS = Settings("127.0.0.1:1", None, "/nonexistent", "polity", None)


@pytest.mark.parametrize(
    ("folder_mode", "mode", "tag", "is_group_shared", "warnings"),
    [
        (0o755, 0o644, "polity-direct", False, 1),
        (0o750, 0o640, "polity-direct", True, 1),
        (0o750, 0o644, "polity-direct", False, 0),
        (0o755, 0o600, "polity-direct", True, 0),
        (0o755, 0o644, "role", True, 0),
    ],
)
def test_a_tags_file_is_reported_if_others_can_read_the_token(
    monkeypatch, folder_mode, mode, tag, is_group_shared, warnings
):
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # pytest's own directories are private
        path = Path(folder, "tags.json")
        path.write_text(f'{{"{tag}": "7374:token:fingerprint"}}')
        path.chmod(mode)
        path.parent.chmod(folder_mode)
        info = path.stat()
        member = SimpleNamespace(pw_name="ops", pw_uid=info.st_uid + is_group_shared, pw_gid=info.st_gid)
        monkeypatch.setattr(exposure.pwd, "getpwall", lambda: [member])
        config = SerfConfig("", {"serf.json": {"tags_file": str(path)}}, {})
        assert [it.level for it in exposure.check_tags_file(SETTINGS, config)] == ["warn"] * warnings


@pytest.mark.parametrize(
    ("encrypted", "address", "warnings"),
    [("false", "192.0.2.1", 1), ("true", "192.0.2.1", 0), ("false", "127.0.0.1", 0)],
)
def test_missing_encryption_is_reported_if_other_machines_can_reach_serf(encrypted, address, warnings):
    serf = SimpleNamespace(stats=lambda: {"serf": {"encrypted": encrypted}})
    assert len(list(exposure.check_encryption(SETTINGS, serf, address))) == warnings


@pytest.mark.slow
def test_an_old_agent_and_missing_encryption_do_not_change_the_exit_status(cluster, tmp_path):
    (node,) = cluster(1, voters="agent", rpc_auth="secret").nodes
    ok(ask(node, "found", "--expect", "1"))
    assert not found(ask(node, "doctor"), "version")["level"]
    replace_agent(node, exported(LATEST, tmp_path))
    wait_for(lambda: found(ask(node, "doctor"), "version")["level"], 60, "the old agent to answer")
    answer = ok(ask(node, "doctor"))
    assert "`polity agent` is running version 0." in found(answer, "version")["text"]
    assert found(answer, "encryption")["level"] == "warn"
