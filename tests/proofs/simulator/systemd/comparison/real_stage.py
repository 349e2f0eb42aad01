"""Plays scenarios against the systemd of a host."""

from contextlib import ExitStack
from pathlib import Path

from polity_cli.system.systemd import FOLDER, run
from tests.proofs.simulator.systemd.comparison.cast import Cast
from tests.proofs.simulator.systemd.comparison.stage import Stage
from tests.real.hosts.machine import Host

_MOUNT = """#!/bin/sh
while test -e "$2.hold-start"; do sleep 0.01; done
test ! -e "$2.break" && exec mount --internal-only -t tmpfs "$@"
"""
_UMOUNT = """#!/bin/sh
while test -e "$1.hold-stop"; do sleep 0.01; done
exec umount --internal-only "$@"
"""


def prepare(host: Host) -> None:
    """Have the host's `mount` and `umount` obey the same files as `program.py`."""
    host.install("/usr/sbin/mount.tmpfs", _MOUNT, mode=0o755)
    host.install("/usr/sbin/umount.tmpfs", _UMOUNT, mode=0o755)


class RealStage(Stage):
    def __init__(self, cast: Cast, host: Host) -> None:
        super().__init__(cast)
        self._host = host
        self._open_files = ExitStack()
        self._path(cast.point).mkdir(parents=True)
        for permit in cast.permits:
            self._write(permit)
        for part, name in cast.names.items():
            text, *drop_ins = cast.texts(part)
            self._write(f"{FOLDER}/{name}", text)
            for number, drop_in in enumerate(drop_ins):
                self._write(f"{FOLDER}/{name}.d/{number}.conf", drop_in)
        # systemd forgets an inactive unit to which no other refers.
        self._write(f"{FOLDER}/cast.target", f"[Unit]\nAfter={' '.join(cast.names.values())}\n")
        host.do("systemctl daemon-reload; systemctl start cast.target")

    def run(self, *words: str) -> str:
        return run(*self._host.command(), *words)

    def act(self, action: str, part: str) -> None:
        match action:
            case "release":
                for flag in ("hold-start", "hold-stop"):
                    self._path(f"{self.cast.folder}/{part}.{flag}").unlink(missing_ok=True)
            case "forbid":
                self._path(self.cast.service.permit).unlink()
            case "occupy":
                self._open_files.enter_context(self._path(f"{self.cast.point}/file").open("w"))
            case "vacate":
                self._open_files.close()
            case "mount":
                self.run("mount", "-t", "tmpfs", "tmpfs", self.cast.point)
            case "umount":
                self.run("umount", "--lazy", self.cast.point)
            case flag:
                self._write(f"{self.cast.folder}/{part}.{flag}")

    def close(self) -> None:
        self._open_files.close()
        for part in self.cast.names:
            self.act("release", part)
        self.run("systemctl", "stop", "--no-block", *self.cast.names.values())

    def _path(self, path: str) -> Path:
        return Path(f"/proc/{self._host.pid}/root{path}")

    def _write(self, path: str, text: str = "") -> None:
        self._path(path).parent.mkdir(parents=True, exist_ok=True)
        self._path(path).write_text(text)
