"""Warnings about units that a package upgrade would leave stopped."""

import subprocess

import pytest

from polity_cli.services.units.dropins import package_upgrades

CLUSTER = "postgresql@17-main.service"


@pytest.fixture
def risks(tmp_path, monkeypatch):
    monkeypatch.setattr(package_upgrades, "_PACKAGE_SCRIPTS", tmp_path)
    monkeypatch.setattr(package_upgrades, "_POSTGRESQL_CONFIG", tmp_path)

    def find(unit, file_state="enabled"):
        state = {"UnitFileState": file_state}
        monkeypatch.setattr(package_upgrades.systemd, "show", lambda *_: [state])
        return list(package_upgrades.upgrade_risks({unit: state}))

    return find


def test_the_hint_fixes_a_manual_start_conf(risks, tmp_path):
    start_conf = tmp_path / "17/main/start.conf"
    start_conf.parent.mkdir(parents=True)
    start_conf.write_text("# auto or manual\n\nauto # the default\n")
    assert risks(CLUSTER) == []
    start_conf.write_text("# auto\nmanual\n")
    (risk,) = risks(CLUSTER)
    subprocess.run(["sh", "-c", "systemctl() { :; }; " + risk.hint.split("`")[1]], check=True)
    assert risks(CLUSTER) == []


@pytest.mark.parametrize(("state", "verb"), [("disabled", "enable"), ("masked", "unmask")])
def test_postgresql_needs_its_umbrella_unit(risks, state, verb):
    (risk,) = risks(CLUSTER, state)
    assert f"`systemctl {verb} postgresql`" in risk.hint


@pytest.mark.parametrize(
    ("script", "count"),
    [
        ("  invoke-rc.d mariadb stop", 1),
        ("deb-systemd-invoke stop 'a.socket' 'mariadb.service' || true", 1),
        ("deb-systemd-invoke stop 'mariadb-extra.service' 'mariadb.socket'", 0),
        ("# invoke-rc.d mariadb stop", 0),
    ],
)
def test_a_disabled_unit_is_at_risk_if_its_package_stops_it(risks, tmp_path, script, count):
    (tmp_path / "server.preinst").write_text(f"#!/bin/sh\n{script}\n")
    assert len(risks("mariadb.service", "disabled")) == count
    assert risks("mariadb.service", "enabled") == []
