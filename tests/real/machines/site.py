"""Two emulated machines with one shared disk, db1 and db2, in a network namespace.

The only voter, db3, runs in that namespace without emulation: two cores do not carry three emulated voters.
In a machine, /dev/vdb is the shared disk, and /dev/vdc an empty disk of its own.
A third machine is the storage server for the LIO tests, and is switched off otherwise.
"""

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
from tests.real.hosts.package import run
from tests.real.machines import guest, image
from tests.real.netns.namespace import ENV, Namespace

WAIT_LIMIT_S = 600
_CLIENT = image.address(0, 4)
_VOTER = image.address(0, 3)

# Most of these spare the emulator work. With fixed addresses, it need not translate each program anew.
_KERNEL_OPTIONS = (
    "root=/dev/vda rootfstype=ext4 rw quiet console=ttyS0 mitigations=off norandmaps init_on_alloc=0 "
    "cryptomgr.notests audit=0 no_timer_check tsc=reliable rootflags=noinit_itable net.ifnames=0 highres=off "
    "modprobe.blacklist=ahci,ata_generic,ata_piix,cfg80211,drbd,i2c_i801,i2c_piix4"
)


def until(condition: Callable[[], Any], what: str, every_s: float = 1) -> Any:
    """Returns the first true value. Asks seldom, since each question takes time from the machines."""
    deadline = time.monotonic() + WAIT_LIMIT_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"waited {WAIT_LIMIT_S} s for {what}"
        time.sleep(every_s)
    return value


class Machine:
    def __init__(self, site: Site, number: int) -> None:
        self.name = f"db{number}"
        self._site, self.number = site, number
        self._disk = site.folder / f"{self.name}.qcow2"
        self._console = site.folder / f"{self.name}.console"
        self._monitor = site.folder / f"{self.name}.monitor"
        self.own_disk = site.folder / f"{self.name}.own"
        run("truncate", "--size=300M", self.own_disk)
        self.is_paused = False
        self._qemu: subprocess.Popen[str] | None = None
        self.erase_system()
        for interface in image.INTERFACES:
            tap = f"{self.name}-{interface}"
            site.network.ip(f"tuntap add {tap} mode tap", f"link set {tap} master switch{interface} up")

    @property
    def is_on(self) -> bool:
        return self._qemu is not None and alive(self._qemu)

    @property
    def was_reset(self) -> bool:
        """QEMU ends at a reset, and the machine stays off until `switch_on`."""
        return self._qemu is not None and not self.is_on and b"Power down" not in self._console.read_bytes()

    def erase_system(self) -> None:
        run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", self._site.image / "system", self._disk)

    def switch_on(self, *more_options: tuple[str, str]) -> None:
        site = self._site
        self.pull_plug()
        options = [
            # The chipset of q35 has a second watchdog, which resets nothing up to this version.
            ("-machine", "pc-q35-7.2" if self.number == 1 else "pc"),
            ("-m", "1G"),
            ("-display", "none"),
            ("-serial", f"file:{self._console}"),
            ("-qmp", f"unix:{self._monitor},server=on,wait=off"),
            ("-fw_cfg", f"name=opt/guest.py,file={guest.__file__}"),
            ("-kernel", f"{site.image}/vmlinuz"),
            ("-initrd", f"{site.image}/initrd.img"),
            ("-append", f"{_KERNEL_OPTIONS} systemd.hostname={self.name}"),
            # The host's cache plays the disk: it survives a pulled plug, which the machine's cache does not.
            ("-drive", f"id=system,if=none,cache=unsafe,file={self._disk}"),
            ("-drive", f"id=shared,if=none,cache=unsafe,format=raw,file={site.shared}"),
            ("-drive", f"id=own,if=none,cache=unsafe,format=raw,file={self.own_disk}"),
            ("-device", "virtio-blk,drive=system"),
            ("-device", "virtio-blk,drive=shared,serial=shared,share-rw=on"),
            ("-device", "virtio-blk,drive=own,serial=own"),
            ("-device", "virtio-rng"),
            ("-device", "i6300esb"),
            *more_options,
        ]
        for interface in image.INTERFACES:
            options += [
                ("-netdev", f"tap,id=card{interface},ifname={self.name}-{interface},script=no,downscript=no"),
                (
                    "-device",
                    f"virtio-net,netdev=card{interface},mac={image.mac(interface, self.number)},romfile=",
                ),
            ]
        words = [word for option in options for word in option]
        self._qemu = site.spawn(
            f"{self.name}.qemu", "qemu-system-x86_64", "-nodefaults", "-no-reboot", *words
        )
        until(self.look, f"{self.name} to boot")
        self.do("timeout 250 systemctl is-system-running --wait || true")

    def pull_plug(self) -> None:
        qemu, self._qemu = self._qemu, None
        self.is_paused = False
        if qemu is not None:
            self._site.children.end(qemu)

    def pause(self) -> None:
        """Stops the machine with its clocks and its watchdog, as a hypervisor does for a snapshot."""
        self.is_paused = True
        self._tell_qemu("stop")

    def resume(self) -> None:
        self._tell_qemu("cont")
        self.is_paused = False

    def _tell_qemu(self, command: str) -> None:
        with socket.socket(socket.AF_UNIX) as monitor, monitor.makefile() as lines:
            monitor.settimeout(WAIT_LIMIT_S)
            monitor.connect(str(self._monitor))
            for name in ("qmp_capabilities", command):
                monitor.sendall(json.dumps({"execute": name}).encode())
                while "return" not in (answer := json.loads(lines.readline())):
                    assert "error" not in answer, answer
        self._site.note(f"QEMU of {self.name}: {command}")

    def cut_cable(self, interface: int = 0) -> None:
        self._site.network.ip(f"link set {self.name}-{interface} nomaster")

    def mend_cable(self, interface: int = 0) -> None:
        self._site.network.ip(f"link set {self.name}-{interface} master switch{interface}")

    def install(self, package: Path) -> None:
        self.write("polity.deb", package.read_bytes())
        self.do("dpkg -i polity.deb; sync")

    def make_serf_patient(self) -> None:
        self.write("/etc/serf/slow.json", b'{"profile": "wan"}')

    def do(self, script: str) -> str:
        """Runs a script as root. It must succeed; returns its output."""
        answer = self._ask(script, WAIT_LIMIT_S)
        said = f"{self.name} # {script[:300]}\n{answer['output']}"
        self._site.note(said)
        assert answer["code"] == 0, f"{said}[exit {answer['code']}]"
        return answer["output"]

    def write(self, path: str, content: bytes) -> None:
        self._ask([path, len(content)], WAIT_LIMIT_S, content)

    def look(self) -> dict[str, Any] | None:
        """What `guest.look` sees, or None without an answer."""
        try:
            return self._ask(None, 5) if self.is_on and not self.is_paused else None
        except OSError:
            return None

    def _ask(self, request: object, timeout_s: float, content: bytes = b"") -> dict[str, Any]:
        with self._site.network.inside():
            connection = socket.create_connection((image.address(1, self.number), guest.PORT), timeout_s)
        with connection, connection.makefile() as lines:
            connection.sendall(json.dumps(request).encode() + b"\n" + content)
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
        self.key = run("serf", "keygen").strip()
        (folder / "db3.toml").touch()
        self._env = {**ENV, "POLITY_CONFIG": f"{folder}/db3.toml", "POLITY_STATE_DIR": f"{folder}/db3"}
        self._polity = str(Path(sys.executable).with_name("polity"))
        self.network = Namespace(children)
        self.network.ip("link set lo up")
        for interface in image.INTERFACES:
            self.network.ip(
                f"link add switch{interface} address {image.mac(interface, 3)} up type bridge",
                f"address add {image.address(interface, 3)}/24 dev switch{interface}",
            )
        # The client keeps its address when db3 loses power.
        self.network.ip(
            f"address add {_CLIENT}/32 dev switch0", f"route add {guest.FLOATING} dev switch0 src {_CLIENT}"
        )
        self.machines = (Machine(self, 1), Machine(self, 2))
        self.storage_server = Machine(self, image.STORAGE_SERVER)

    def bootstrap(self, package: Path) -> None:
        self._start_serf()
        self.start_voter()
        until(lambda: self.try_polity("found --expect 1 --min-votes 1").returncode == 0, "the bootstrap")

        def join(machine: Machine) -> None:
            machine.switch_on()
            machine.install(package)
            machine.make_serf_patient()
            machine.do(f"echo {self.key} | polity join 10.0.0.3 --no-vote --timeout 500; sync")

        self.on_both(join)

    def _start_serf(self) -> None:
        options = f"-node=db3 -bind={_VOTER} -profile=wan -tag polity=voter -encrypt={self.key}"
        peers = f"-snapshot={self.folder}/db3.peers"
        self._serf = self.spawn("db3.serf", "serf", "agent", *options.split(), peers)

    def pull_voters_plug(self) -> None:
        """Its address goes first, so that no peer hears of the end of a connection."""
        self.network.ip(f"address delete {_VOTER}/24 dev switch0")
        self.children.end(self._serf)
        self.kill_voter()

    def switch_voter_on(self) -> None:
        self.network.ip(f"address add {_VOTER}/24 dev switch0")
        self._start_serf()
        self.start_voter()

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
