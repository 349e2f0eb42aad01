"""What a holder remembers over a restart of its agent."""

import pytest

from polity_cli.core.consensus.tenure import VACANT
from polity_cli.monitoring.http.held_roles import HeldRolesFile
from polity_cli.monitoring.http.holding import holds, updated
from tests.proofs.simulator.source import replace_source

HELD = VACANT.filled_by("n1", b"claim--1")
OTHER = VACANT.filled_by("n2", b"claim--2")


def after_restart(path, tenure):
    """What is known after the first reading of a new process, at 100 s."""
    return updated(HeldRolesFile(str(path), "n1").load().get("web"), tenure, 100.0, 100.1)


@pytest.fixture
def path(tmp_path):
    file = HeldRolesFile(str(tmp_path / "file"), "n1")
    file.save({"web": updated(None, HELD, 50.0, 50.1), "db": updated(None, OTHER, 50.0, 50.1)})
    return tmp_path / "file"


def test_after_a_restart_a_holder_in_the_same_term_reports_its_role_without_waiting(path):
    assert holds("n1", after_restart(path, HELD), 100.1)
    assert HeldRolesFile(str(path), "n1").load().keys() == {"web"}
    assert not holds("n1", HeldRolesFile(str(path), "n1").load()["web"], 50.2), "nothing was read yet"


def test_after_a_restart_a_holder_in_a_new_term_waits_before_reporting_its_role(path):
    again = HELD.emptied(b"claim--3").filled_by("n1", b"claim--4")
    assert not holds("n1", after_restart(path, again), 100.1)


def test_after_a_reboot_a_holder_waits_before_reporting_its_role(path, monkeypatch):
    replace_source(monkeypatch, boot_id=lambda: "another")
    assert not holds("n1", after_restart(path, HELD), 100.1)


@pytest.mark.parametrize("text", ["", "{", "[]", '{"boot": 1}', "\xff"])
def test_a_damaged_file_is_ignored(path, text):
    path.write_text(text, encoding="latin-1")
    assert not holds("n1", after_restart(path, HELD), 100.1)
