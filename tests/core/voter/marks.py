"""A machine whose host name, machine id and network card a test can change."""

import os
import socket

import pytest

from polity_cli.core.voter import machine_marks


@pytest.fixture
def hardware(tmp_path_factory, monkeypatch):
    """The machine db3. Call the fixture with what differs at its next boot."""
    root = tmp_path_factory.mktemp("machine")
    files = {
        "_HOST_NAME_FILE": "hostname",
        "_MACHINE_ID_FILE": "machine-id",
        "_MOUNTS": "mounts",
        "_INTERFACES": "",
    }
    for name, file in files.items():
        monkeypatch.setattr(machine_marks, name, str(root / file))
    (root / "eth0").mkdir()
    now = {"host": "db3", "machine_id": "a" * 32, "card": "52:54:00:00:00:01", "is_random": False}
    system = os.uname()
    monkeypatch.setattr(os, "uname", lambda: os.uname_result((system[0], now["host"], *system[2:])))
    monkeypatch.setattr(socket, "gethostname", lambda: now["host"])

    def boot(**changes):
        now.update(changes)
        (root / "machine-id").write_text(f"{now['machine_id']}\n")
        (root / "mounts").write_text(f"/dev/vda {root / now.get('mounted', '')} ext4 rw 0 0\n")
        (root / "eth0/device").unlink(missing_ok=True)
        if now["card"]:
            (root / "eth0/device").touch()
            (root / "eth0/address").write_text(f"{now['card']}\n")
            (root / "eth0/addr_assign_type").write_text(f"{now['is_random']:d}\n")

    boot()
    return boot
