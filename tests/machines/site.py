"""Two emulated machines with one shared disk, db1 and db2, in a network namespace.

The only voter, db3, runs in that namespace without emulation: two cores do not carry three emulated voters.
"""

from __future__ import annotations

import base64
import json
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from polity_cli.devcluster.children import Children, alive
from tests.machines import guest, image
from tests.netns.namespace import ENV, Namespace
from tests.samples.package import run

PATIENCE_S = 300


def until(condition: Callable[[], Any], what: str) -> Any:
    """Returns the first true value. Asks seldom, since each question takes time from the machines."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"waited {PATIENCE_S} s for {what}"
        time.sleep(1)
    return value


class Machine:
    def __init__(self, site: Site, number: int) -> None:
        self.name = f"db{number}"
        self._site, self._number = site, number
        self._disk = site.folder / f"{self.name}.qcow2"
        self._console = site.folder / f"{self.name}.console"
        self._qemu: subprocess.Popen[str] | None = None
        run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", site.image / "system", self._disk)
        for card in (0, 1):
            tap = f"{self.name}-{card}"
            site.network.ip(f"tuntap add {tap} mode tap", f"link set {tap} master switch{card} up")

    @property
    def is_on(self) -> bool:
        return self._qemu is not None and alive(self._qemu)

    @property
    def was_reset(self) -> bool:
        """QEMU ends at a reset, and the machine stays off until `switch_on`."""
        return self._qemu is not None and not self.is_on and b"Power down" not in self._console.read_bytes()

    def switch_on(self) -> None:
        site = self._site
        self.pull_plug()
        options = [
            # The chipset of q35 has a second watchdog, which resets nothing up to this version.
            ("-machine", "pc-q35-7.2" if self._number == 1 else "pc"),
            ("-m", "1G"),
            ("-display", "none"),
            ("-serial", f"file:{self._console}"),
            ("-kernel", f"{site.image}/vmlinuz"),
            ("-initrd", f"{site.image}/initrd.img"),
            ("-append", f"root=/dev/vda rw quiet console=ttyS0 mitigations=off systemd.hostname={self.name}"),
            # The host's cache plays the disk: it survives a pulled plug, which the machine's cache does not.
            ("-drive", f"id=system,if=none,cache=unsafe,file={self._disk}"),
            ("-drive", f"id=shared,if=none,cache=unsafe,format=raw,file={site.shared}"),
            ("-device", "virtio-blk,drive=system"),
            ("-device", "virtio-blk,drive=shared,serial=shared,share-rw=on"),
            ("-device", "virtio-rng"),
            ("-device", "i6300esb"),
        ]
        for card in (0, 1):
            options += [
                ("-netdev", f"tap,id=card{card},ifname={self.name}-{card},script=no,downscript=no"),
                ("-device", f"virtio-net,netdev=card{card},mac={image.mac(card, self._number)},romfile="),
            ]
        words = [word for option in options for word in option]
        self._qemu = site.spawn(
            f"{self.name}.qemu", "qemu-system-x86_64", "-nodefaults", "-no-reboot", *words
        )
        until(self.look, f"{self.name} to boot")
        self.do("timeout 250 systemctl is-system-running --wait || true")

    def pull_plug(self) -> None:
        qemu, self._qemu = self._qemu, None
        if qemu is not None:
            self._site.children.end(qemu)

    def cut_cable(self) -> None:
        self._site.network.ip(f"link set {self.name}-0 nomaster")

    def mend_cable(self) -> None:
        self._site.network.ip(f"link set {self.name}-0 master switch0")

    def do(self, script: str) -> str:
        """Runs a script as root. It must succeed; returns its output."""
        answer = self._ask(script, PATIENCE_S)
        said = f"{self.name} # {script[:300]}\n{answer['output']}"
        self._site.note(said)
        assert answer["code"] == 0, f"{said}[exit {answer['code']}]"
        return answer["output"]

    def write(self, path: str, content: bytes) -> None:
        step = 90_000  # Linux limits an argument to 128 KiB
        for start in range(0, len(content), step):
            part = base64.b64encode(content[start : start + step]).decode()
            self.do(f"base64 -d {'>>' if start else '>'}{path} <<<{part}")

    def look(self) -> dict[str, Any] | None:
        """What `guest.look` sees, or None without an answer."""
        try:
            return self._ask(None, 2) if self.is_on else None
        except OSError:
            return None

    def _ask(self, script: str | None, timeout_s: float) -> dict[str, Any]:
        with self._site.network.inside():
            connection = socket.create_connection((image.address(1, self._number), guest.PORT), timeout_s)
        with connection, connection.makefile() as lines:
            connection.sendall(json.dumps(script).encode() + b"\n")
            line = lines.readline()
        if not line.endswith("\n"):
            raise ConnectionError(f"{self.name} did not answer")
        return json.loads(line)


class Site:
    """Its processes end with `children`. Disks and logs stay in `folder`."""

    def __init__(self, children: Children, image_folder: Path, folder: Path) -> None:
        self.children, self.image, self.folder = children, image_folder, folder
        self.shared = folder / "shared"
        run("truncate", "--size=600M", self.shared)
        (folder / "db3.toml").touch()
        self._env = {**ENV, "POLITY_CONFIG": f"{folder}/db3.toml", "POLITY_STATE_DIR": f"{folder}/db3"}
        self._polity = str(Path(sys.executable).with_name("polity"))
        self.network = Namespace(children)
        self.network.ip("link set lo up")
        for card in (0, 1):
            self.network.ip(
                f"link add switch{card} address {image.mac(card, 3)} up type bridge",
                f"address add {image.address(card, 3)}/24 dev switch{card}",
            )
        self.machines = (Machine(self, 1), Machine(self, 2))

    def found(self, package: Path) -> None:
        key = run("serf", "keygen").strip()
        self.spawn(
            "db3.serf", *f"serf agent -node=db3 -bind=10.0.0.3 -tag polity=voter -encrypt={key}".split()
        )
        self.start_voter()
        until(lambda: self.try_polity("found --expect 1 --min-votes 1").returncode == 0, "the founding")

        def join(machine: Machine) -> None:
            machine.switch_on()
            machine.write("polity.deb", package.read_bytes())
            machine.do("dpkg -i polity.deb")
            machine.do(f"echo {key} | polity join 10.0.0.3 --no-vote --timeout 250")

        self.on_both(join)

    def start_voter(self) -> None:
        self._voter = self.spawn("db3.agent", self._polity, "agent")

    def kill_voter(self) -> None:
        self.children.end(self._voter)

    def on_both(self, action: Callable[[Machine], object]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(action, self.machines))

    def spawn(self, log: str, *argv: str) -> subprocess.Popen[str]:
        with (self.folder / log).open("a") as file:
            return self.children.spawn(self.network.command(argv), env=self._env, stdout=file, stderr=file)

    def try_polity(self, words: str) -> subprocess.CompletedProcess[str]:
        """Runs polity on db3."""
        argv = self.network.command([self._polity, *words.split()])
        done = subprocess.run(argv, env=self._env, capture_output=True, text=True)
        self.note(f"db3 # polity {words}\n{done.stdout}{done.stderr}")
        return done

    def polity(self, words: str) -> None:
        done = self.try_polity(words)
        assert done.returncode == 0, f"polity {words}: {done.stdout}{done.stderr}"

    def note(self, text: str) -> None:
        with (self.folder / "transcript").open("a") as file:
            file.write(f"{time.strftime('%T', time.gmtime())} {text.rstrip()}\n")
