"""Which enabled units keep `polity agent --detach` from starting an agent."""

import os
import pwd
from pathlib import Path

import pytest

from polity_cli.core.config import agent_units
from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.agent_units import enabled_in
from polity_cli.core.config.settings import load

SAMPLES = Path(__file__).parents[3] / "docs/samples"
AGENT = "ExecStart=/usr/bin/polity agent"


def enable(root, text, name="vote.service", link="vote.service"):
    (root / "etc/multi-user.target.wants").mkdir(parents=True)
    (root / "lib").mkdir()
    (root / "lib" / name).write_text(text)
    (root / "etc/multi-user.target.wants" / link).symlink_to(root / "lib" / name)


def found(root, namespace="polity"):
    return enabled_in([f"{root}/etc", f"{root}/lib"], target_at(namespace, "127.0.0.1:7373"), str(root))


@pytest.mark.parametrize(
    ("text", "namespaces"),
    [
        pytest.param((SAMPLES / "polity.service").read_text(), ["polity"], id="package"),
        pytest.param((SAMPLES / "polity-instance.service").read_text(), ["polity"], id="instance"),
        ("ExecStart=-python3 -m polity_cli agent --rpc-addr localhost", ["polity"]),
        ("ExecStart=/bin/sh -c 'exec polity agent --namespace=db'", ["db"]),
        (f"{AGENT} \\\n  --namespace db", ["db"]),
        (f"{AGENT} --config %h/db.toml", ["db"]),
        (f'{AGENT} $OPTIONS\nEnvironment="OPTIONS=--namespace db"', ["db"]),
        (f"{AGENT}\nEnvironmentFile=-%h/env", ["db"]),
        (f"{AGENT}\nEnvironment=SERF_RPC_ADDR=127.0.0.1:8373", []),
        (f"{AGENT} --detach", []),
        (f"#{AGENT}\nExecStart=polity watch agent", []),
        (f"{AGENT} 'unbalanced", []),
    ],
)
def test_a_unit_counts_only_for_its_own_serf_and_namespace(tmp_path, text, namespaces):
    (tmp_path / "db.toml").write_text('namespace = "db"')
    (tmp_path / "env").write_text('POLITY_NAMESPACE="db"')
    enable(tmp_path, text)
    assert [name for name in ("polity", "db") if found(tmp_path, name)] == namespaces


def test_templates_drop_ins_and_masks_apply(tmp_path):
    enable(tmp_path, f"{AGENT} --namespace %i", "vote@.service", "vote@db.service")
    assert found(tmp_path, "db") == "vote@db.service"
    (tmp_path / "etc/vote@.service.d").mkdir()
    (tmp_path / "etc/vote@.service.d/override.conf").write_text(f"ExecStart=\n{AGENT}")
    assert found(tmp_path) == "vote@db.service"
    (tmp_path / "etc/vote@db.service").symlink_to("/dev/null")
    assert found(tmp_path) is None


@pytest.mark.parametrize(
    ("lingers", "wanted_by", "counts"),
    [(True, "default", True), (False, "default", False), (True, "graphical-session", False)],
)
def test_a_user_unit_counts_only_if_it_runs_without_a_login(
    tmp_path, monkeypatch, lingers, wanted_by, counts
):
    monkeypatch.setattr(agent_units.systemd, "is_running", lambda: True)
    monkeypatch.setattr(agent_units, "_PREFIXES", ())
    monkeypatch.setattr(agent_units, "_LINGERING_USERS", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    wants = tmp_path / f"systemd/user/{wanted_by}.target.wants"
    wants.mkdir(parents=True)
    (wants / "vote.service").write_text(AGENT)
    if lingers:
        (tmp_path / pwd.getpwuid(os.geteuid()).pw_name).touch()
    unit = agent_units.enabled_unit(load(environ={}))
    assert (unit and unit.systemctl("stop")) == ("systemctl --user stop vote.service" if counts else None)
