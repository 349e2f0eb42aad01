"""What `polity service` refuses before it asks systemd. tests/real/hosts/test_service.py has the rest."""

import os

import pytest

from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.dropins.inspection import check_systemd
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import cgroup
from polity_cli.system import systemd
from polity_cli.system.unit_files import command_line


@pytest.mark.parametrize(
    ("name", "complaint"),
    [
        ("", "not the name of a systemd unit"),
        ("web*", "not the name of a systemd unit"),
        ("../web", "not the name of a systemd unit"),
        ("web\n", "not the name of a systemd unit"),
        ("w%h", "not the name of a systemd unit"),
        ("w" * 240, "characters"),
        ("web.socket", "is neither a service nor a mount"),
        ("web@", "is a template"),
    ],
)
def test_a_unit_name_that_cannot_be_managed_is_refused(name: str, complaint: str) -> None:
    with pytest.raises(BadInput, match=complaint):
        ManagedService.of(name)


def test_a_dot_in_a_name_is_not_mistaken_for_a_unit_type() -> None:
    assert (
        ManagedService.of("php8.2-fpm")
        == ManagedService.of("php8.2-fpm.service")
        == ManagedService("php8.2-fpm.service")
    )


def test_no_argument_can_inject_another_line_or_command() -> None:
    words = ["run", ";", "", "a\nUser=%u", "$x\\", os.fsdecode(b"\xff")]
    assert command_line(words) == r'run ";" "" "a\x0aUser=%%u" "$$x\\" "\xff"'


def test_the_service_command_needs_systemd_and_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cgroup, "mount", lambda: "/sys/fs/cgroup")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    with pytest.raises(Unfit, match="is not running systemd"):
        check_systemd(as_root=False)
    monkeypatch.setattr(systemd, "is_running", lambda: True)
    check_systemd(as_root=False)
    with pytest.raises(Unfit, match="only root"):
        check_systemd(as_root=True)


@pytest.mark.parametrize(
    ("path", "word"), [("/var/lib/data", "var-lib-data.mount"), ("/srv//my-db/", r"'srv-my\x2ddb.mount'")]
)
def test_a_mount_point_gets_the_name_of_its_unit(path: str, word: str) -> None:
    with pytest.raises(BadInput) as caught:
        ManagedService.of(path)
    assert str(caught.value.hint).endswith(f" {word}")
