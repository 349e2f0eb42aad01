"""The warnings about a readable token, missing encryption and an outdated agent."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.config.notify import NotifySettings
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


@pytest.mark.parametrize(
    ("files", "token", "warnings"),
    [
        (["polity-node.json"], None, 1),
        (["polity-node.json"], "secret", 0),
        (["polity-node.json", "polity-no-token"], None, 0),
        (["mine.json"], None, 0),
    ],
)
def test_a_missing_token_is_reported_if_polity_has_set_the_node_up(tmp_path, files, token, warnings):
    for file in files:
        (tmp_path / file).touch()
    config = SerfConfig(str(tmp_path), {}, {})
    settings = SETTINGS._replace(rpc_addr="localhost:7373", rpc_auth=token)
    assert len(list(exposure.check_rpc_token(settings, config, "n1"))) == warnings
    assert not list(exposure.check_rpc_token(settings._replace(rpc_addr="127.0.0.1:8373"), config, "n1"))


@pytest.mark.parametrize(("mode", "warnings"), [(0o644, 1), (0o640, 0)])
@pytest.mark.parametrize("kind", ["token", "key", "keyring", "url", "url file"])
def test_a_secret_that_everybody_can_read_is_reported(kind, mode, warnings):
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        path = f"{folder}/file"
        Path(path).touch()
        Path(path).chmod(mode)
        settings = {
            "token": {"rpc_auth_file": path},
            "url": {"config": path, "notify": NotifySettings(url="https://example.org/SECRET")},
            "url file": {"notify": NotifySettings(url_file=path)},
        }
        sources = {"key": {path: {"encrypt_key": "SECRET"}}, "keyring": {"a.json": {"keyring_file": path}}}
        config = SerfConfig("", sources.get(kind, {}), {})
        findings = list(exposure.check_secrets(SETTINGS._replace(**settings.get(kind, {})), config))
    assert [path in it.text and "SECRET" not in str(it) for it in findings] == [True] * warnings
