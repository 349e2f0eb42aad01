"""Hosts in namespaces, each with its own systemd, processes, network, /etc, /opt, /root, /var, /tmp and more.

    with Site(3) as site:
        site["db1"].install("/etc/systemd/system/web.service", "[Service]...")
        site["db1"].do("systemctl enable --now web")
        site.pull_plug(site["db1"])
        site.plug_in(site["db1"])

Files are written to an overlay in memory and vanish with the site. So a pulled plug loses no writes, synced
or not. Each boot has a new boot ID. The systemd of this machine runs as process 1. It reads units only from
/etc/systemd/system and from /usr/local/lib/systemd/system, which has Debian's units for Serf and cron, and
empty targets. There is no journal: the output of units goes to a file. polity is in /opt/polity and the
manual in /usr/share/polity.

`Site(3, tree=...)` boots hosts from the files of another installation instead, such as a new Debian, with the
units that this has. Nothing of this machine is there but /run/shared.

Everything ends with the process that started it, like in `tests/real/netns/namespace.py`. This needs root;
`obstacle` returns what is missing.
"""

import contextlib
import functools
import os
import secrets
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.errors import Unfit
from tests.real.netns.namespace import ENV, Namespace

ROOT = Path(__file__).parents[3]
SAMPLES = ROOT / "docs" / "samples"
SHARED_DISK = "/mnt"
"""Where the hosts of a `Site` with `has_shared_disk` see the same small file system."""
_SYSTEMD = "/lib/systemd/systemd"
_UNITS = "/usr/local/lib/systemd/system"
_UNIT_PATH = f"/etc/systemd/system:{_UNITS}"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_START_S = 60.0
_CLIENT = 200
_TARGETS = "sysinit basic multi-user timers network network-online shutdown umount final"

# Use a new cgroup, so that the cgroups that systemd creates below it can be removed with it.
_OUTSIDE = """
set -e
group=$1; shift
mkdir -p "$group"
echo $$ >"$group/cgroup.procs"
exec "$@"
"""

# A host's disk outlives the host in the mount namespace of this process. Each boot starts from a copy of that
# namespace.
_DISK = 'mount -t tmpfs tmpfs "$1" && : >"$1/blank" && exec sleep infinity'
_SHARED_DISK = 'mount -t tmpfs -o size=32M shared "$1" && : >"$1/ready" && exec sleep infinity'

_INSIDE = r"""
set -e
folder=$1 name=$2 venv=$3 shared=$4 units=$5 targets=$6 docs=$8
hostname "$name"
mount -t tmpfs tmpfs /run
mkdir /run/shared
mount --bind "$shared" /run/shared
is_blank=""
if [ -e "$folder/blank" ]; then is_blank=yes; rm "$folder/blank"; fi
for part in etc opt root usr/local usr/sbin usr/share var tmp; do
    new="$folder/$part/new" work="$folder/$part/work"
    mkdir -p "$new" "$work"
    mount -t overlay overlay -o "lowerdir=/$part,upperdir=$new,workdir=$work" "/$part"
done
mkdir -p "$shared"
mount --bind /run/shared "$shared"

if [ -n "$is_blank" ]; then
    # None of what the machine has of all this; the time is UTC.
    rm -rf /etc/polity /etc/serf/* /var/lib/serf /var/lib/polity /opt/polity /usr/local/bin/polity
    rm -rf /usr/share/polity
    rm -rf /etc/cron.d/* /etc/crontab /var/spool/cron/crontabs/* /etc/systemd/system/* /var/lib/systemd/timers
    rm -f /etc/localtime
    echo "$name" >/etc/hostname
    head -c 16 /dev/urandom | od -An -tx1 | tr -d ' ' >/etc/machine-id
    mkdir -p "$units" /var/lib/systemd/timers /etc/systemd/system/service.d
    for target in $targets; do echo '[Unit]' >"$units/$target.target"; done
    echo Wants=timers.target >>"$units/multi-user.target"
    for unit in serf cron; do
        [ ! -e "/lib/systemd/system/$unit.service" ] || cp "/lib/systemd/system/$unit.service" "$units/"
    done
    printf '[Service]\nStandardOutput=append:/var/log/units\nStandardError=append:/var/log/units\n' \
        >/etc/systemd/system/service.d/log.conf

    # A virtual environment at that place which has what the one of the tests has.
    mkdir -p /opt/polity/bin
    cp "$venv/pyvenv.cfg" /opt/polity/
    ln -s "$venv/lib" /opt/polity/lib
    ln -s "$(readlink -f "$venv/bin/python")" /opt/polity/bin/python
    for script in polity polity-entrypoint polity-hook; do
        sed '1s,.*,#!/opt/polity/bin/python,' "$venv/bin/$script" >"/opt/polity/bin/$script"
        chmod 755 "/opt/polity/bin/$script"
    done
    ln -s /opt/polity/bin/polity /usr/local/bin/polity
    mkdir /usr/share/polity
    ln -s "$docs" /usr/share/polity/docs
fi

# Units do not inherit HOST_PROC; see tests/conftest.py.
echo '0.00 0.00 0.00 0/100 1' >/run/loadavg
mount --bind /run/loadavg /proc/loadavg
mount --bind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
# systemd would talk to the console of the machine.
: >/run/console
mount --bind /run/console /dev/console
exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin container=polity \
    SYSTEMD_UNIT_PATH="/etc/systemd/system:$units" \
    /lib/systemd/systemd --system --unit=multi-user.target --log-target=null --show-status=no
"""

_OTHER_TREE = r"""
set -e
folder=$1 name=$2 shared=$4 tree=$7
hostname "$name"
mkdir -p "$folder/new" "$folder/work" "$folder/root"
mount -t overlay overlay -o "lowerdir=$tree,upperdir=$folder/new,workdir=$folder/work" "$folder/root"
cd "$folder/root"
if [ -e "$folder/blank" ]; then
    rm "$folder/blank"
    echo "$name" >etc/hostname
    printf '127.0.0.1 localhost %s\n' "$name" >etc/hosts
    head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n' >etc/machine-id
fi
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
echo '0.00 0.00 0.00 0/100 1' >run/loadavg
mount --bind run/loadavg proc/loadavg
cat proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mkdir run/shared
mount --bind "$shared" run/shared
mount -t tmpfs tmpfs dev
mkdir dev/net
for node in null zero full random urandom tty net/tun; do
    [ -e "/dev/$node" ] || continue
    : >"dev/$node"
    mount --bind "/dev/$node" "dev/$node"
done
ln -s /proc/self/fd dev/fd
mkdir dev/pts
mount -t devpts -o ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
# systemd would talk to the console of the machine.
: >dev/console
pivot_root . mnt
umount -l /mnt
exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin container=polity \
    /lib/systemd/systemd --system --log-target=null --show-status=no
"""

_PROBE = """
mount -t tmpfs tmpfs /mnt
mkdir /mnt/new /mnt/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/mnt/new,workdir=/mnt/work /etc
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
"""
_APART = ("--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "--ipc", "--cgroup")


def obstacle() -> str | None:
    """The reason why this machine cannot run such hosts, or None."""
    if os.geteuid() != 0:
        return "hosts in namespaces need root"
    for tool in ("serf", "ip", "nsenter", "unshare", "hostname", _SYSTEMD):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            return f"there is no `{tool}` here; `scripts/setup --all` installs it"
    try:
        group = Path(f"{_cgroup()}/polity-{secrets.token_hex(8)}")
        group.mkdir()
        group.rmdir()
    except (OSError, StopIteration) as error:
        return f"no control group can be made: {error}"
    done = subprocess.run(
        ["unshare", *_APART, "--net", "/bin/sh", "-ec", _PROBE],
        env=ENV,
        capture_output=True,
        text=True,
        timeout=30,
    )
    return f"namespaces are refused: {done.stderr.strip()}" if done.returncode else None


class Host:
    """A host whose disk lasts until `children` is closed. Its `Site` switches it on and off."""

    def __init__(
        self,
        number: int,
        folder: Path,
        shared: Path,
        children: Children,
        tree: Path | None,
        enter: Sequence[str] = (),
    ) -> None:
        """`enter` is a command prefix that selects the mount namespace from which the host's is copied."""
        self.number = number
        self.name = f"db{number}"
        self.address = f"10.0.0.{number}"
        self.cgroup = f"{_cgroup()}/{folder.name}-{self.name}"
        self.is_on = False
        self._children = children
        self._log = folder / f"{self.name}.log"
        self._is_other = tree is not None
        disk = folder / self.name
        disk.mkdir()
        self._disk_path = disk
        self._words = [disk, self.name, sys.prefix, shared, _UNITS, _TARGETS, tree, SAMPLES.parent]
        with self._log.open("w") as log:
            keep = [*enter, "unshare", "--mount", "/bin/sh", "-c", _DISK, "disk", str(disk)]
            self._disk = children.spawn(keep, env=ENV, stdout=log, stderr=log)
        blank = Path(f"/proc/{self._disk.pid}/root{disk}/blank")
        wait_for(blank.exists, _START_S, f"the disk of {self.name}", seen=self._log.read_text)

    def boot(self, space: Namespace) -> None:
        """Starts systemd in this network namespace."""
        self.space = space
        script = _OTHER_TREE if self._is_other else _INSIDE
        enter = ["nsenter", f"--net={space.path}", f"--mount=/proc/{self._disk.pid}/ns/mnt", "--"]
        inside = [*enter, "unshare", *_APART, "/bin/sh", "-c", script, "host", *map(str, self._words)]
        with self._log.open("a") as log:
            self._outer = self._children.spawn(
                ["/bin/sh", "-c", _OUTSIDE, "host", self.cgroup, *inside],
                env=ENV,
                stdout=log,
                stderr=log,
            )
        self.is_on = True

    def kill(self) -> None:
        """Kills all processes of the host, and waits until they are gone."""
        self.is_on = False
        self._children.end(self._outer)  # the kernel kills the other processes with process 1
        self.wait_until_gone()

    def wait_until_gone(self) -> None:
        wait_for(lambda: _is_removed(self.cgroup), 30, f"the control groups of {self.name} to be removed")

    def wait_until_up(self) -> None:
        """Waits until systemd accepts commands. Raises Unfit or SerfTimeout."""

        def is_up() -> bool:
            if not alive(self._outer):
                raise Unfit(f"{self.name} did not come up: {self._log.read_text()}")
            with contextlib.suppress(FileNotFoundError, IndexError, ProcessLookupError):
                self.pid = self._process_1()
                return Path(f"/proc/{self.pid}/root/run/systemd/private").exists()
            return False

        wait_for(is_up, _START_S, f"{self.name} to come up", seen=self._log.read_text)

    def command(self, *options: str) -> list[str]:
        """The command prefix that runs a program on this host."""
        assert self.is_on, f"{self.name} is off"
        spaces = ("mount", "pid", "net", "uts", "ipc", "cgroup")
        return ["nsenter", f"--target={self.pid}", *(f"--{name}" for name in spaces), *options, "--"]

    def run(self, script: str, *, timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        """Runs a shell script on the host, as root. Any exit code is accepted.

        It runs in the checkout, or in /run/shared if the host has files of its own.

        The exit code is 124 if the script was killed after `timeout_s` seconds.
        """
        limited = ["timeout", "-k1", f"{timeout_s}", "/bin/sh", "-c", script]
        return subprocess.run(
            self._in_folder(limited),
            env=self._env(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )

    def start(self, words: Sequence[str], stdin: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        """Starts a program as a terminal would. It is the returned process's child, and leads a group."""
        return subprocess.Popen(
            self._in_folder(["setsid", "env", "--default-signal", *words]),
            env=self._env(),
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def do(self, script: str, *, timeout_s: float = 60) -> str:
        """Runs a shell script that must succeed, and returns its output."""
        done = self.run(f"set -e\n{script}", timeout_s=timeout_s)
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def install(self, path: str, text: str, *, mode: int = 0o644) -> None:
        """Writes a file on the host."""
        folder = shlex.quote(os.path.dirname(path))
        self.do(f"mkdir -p {folder}; printf %s {shlex.quote(text)} >{path}; chmod {mode:o} {path}")

    def confine_agent(self) -> None:
        """Installs strict.conf. That gives the agent a new /proc, which would have this machine's boot ID."""
        folder = "/etc/systemd/system/polity.service.d"
        self.install(f"{folder}/strict.conf", (SAMPLES / "strict.conf").read_text())
        own_id = "[Service]\nBindReadOnlyPaths=/run/boot_id:/proc/sys/kernel/random/boot_id\n"
        self.install(f"{folder}/boot-id.conf", own_id)

    def read(self, path: str) -> str:
        """The content of a file on the host, or an empty string if the file is missing or the host is off."""
        with contextlib.suppress(FileNotFoundError):
            return Path(f"/proc/{self.pid}/root{path}").read_text(errors="replace")
        return ""

    def var_folder(self) -> Path:
        """The files that the host has written to /var, readable also below a mount and while it is off."""
        return Path(f"/proc/{self._disk.pid}/root{self._disk_path}/var/new")

    def erase_state(self) -> None:
        """Empties polity's state directory, while the host is off."""
        assert not self.is_on, f"{self.name} is on"
        for path in self.var_folder().glob("lib/polity/polity@*"):
            if not path.is_dir():
                path.unlink()

    def runs(self, unit: str, words: str) -> bool:
        """Whether a process of this unit runs this command line."""
        with contextlib.suppress(OSError):
            pids = Path(f"{self.cgroup}/system.slice/{unit}/cgroup.procs").read_text().split()
            lines = [Path(f"/proc/{pid}/cmdline").read_bytes() for pid in pids]
            return "\0".join(words.split()).encode() + b"\0" in lines
        return False

    def property(self, unit: str, name: str) -> str:
        """A property of a unit, as `systemctl show` prints it."""
        return self.do(f"systemctl show --property={name} --value {unit}").strip()

    def log(self) -> str:
        """The output of the units, or of the host's start."""
        if not self.is_on:
            return f"{self.name} is off"
        if self._is_other:
            return self.run("journalctl --no-pager -n 60").stdout
        return self.read("/var/log/units") or self._log.read_text()

    def _env(self) -> dict[str, str]:
        env = {"PATH": _PATH, "LANG": "C.UTF-8", "HOME": "/run"}
        if not self._is_other:
            env["SYSTEMD_UNIT_PATH"] = _UNIT_PATH
        return env

    def _in_folder(self, words: Sequence[str]) -> list[str]:
        folder = "/run/shared" if self._is_other else ROOT
        return [*self.command(f"--wdns={folder}"), *words]

    def _process_1(self) -> int:
        """The process id of the host's process 1 on this machine."""
        outer = self._outer.pid  # the shell became nsenter, then unshare, which is its parent
        pid = int(Path(f"/proc/{outer}/task/{outer}/children").read_text().split()[0])
        if os.readlink(f"/proc/{pid}/exe") != os.path.realpath(_SYSTEMD):
            raise FileNotFoundError
        return pid


class Site:
    """Hosts db1, db2, ... on one network, with addresses from 10.0.0.1. A context manager.

    All hosts and this machine share the folder `shared`, which is /run/shared on the hosts. `switch` is
    the network namespace of the bridge between the hosts. With `has_shared_disk`, this machine sees the
    hosts' `SHARED_DISK` at `shared_disk`.
    """

    def __init__(self, size: int, *, tree: Path | None = None, has_shared_disk: bool = False) -> None:
        self._has_shared_disk = has_shared_disk
        self.hosts: list[Host] = []
        self._tree = tree
        self._size = size
        self._children: Children | None = None

    def __enter__(self) -> Site:
        try:
            self._start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def __getitem__(self, name: str) -> Host:
        return next(host for host in self.hosts if host.name == name)

    def stop(self) -> None:
        children, self._children = self._children, None
        if children is not None:
            children.close()
        for host in self.hosts:
            host.wait_until_gone()

    @functools.cached_property
    def client(self) -> Namespace:
        """A machine at 10.0.0.200 that is no node. It has this machine's files and programs."""
        return self._connect(_CLIENT)

    def pull_plug(self, host: Host) -> None:
        """Cuts the host's power. The link goes dead first, so that no process can say goodbye."""
        self.cut(host)
        host.kill()
        # The kernel would remove the link with the namespace, but maybe too late for `plug_in`.
        self.switch.ip(f"link del v{host.number}")
        host.space.close()

    def plug_in(self, host: Host) -> None:
        """Boots the host from its disk, with a new /run and network. Units may still be starting."""
        assert not host.is_on, f"{host.name} is on"
        host.boot(self._connect(host.number))
        host.wait_until_up()

    def cut(self, host: Host, *, keep_carrier: bool = False) -> None:
        """Pulls the host's network cable. With `keep_carrier` the switch fails, unseen by the host."""
        self.switch.ip(f"link set v{host.number} {'nomaster' if keep_carrier else 'down'}")

    def heal(self, host: Host) -> None:
        """Undoes `cut`."""
        self.switch.ip(f"link set v{host.number} master br0 up")

    def _connect(self, number: int) -> Namespace:
        """A new network namespace at 10.0.0.`number`. Its MAC address is the same after each boot."""
        assert self._children is not None
        space = Namespace(self._children)
        interface = f"name eth0 address 02:00:00:00:00:{number:02x} netns {space.pid}"
        self.switch.ip(f"link add v{number} type veth peer {interface}", f"link set v{number} master br0 up")
        space.ip("link set lo up", f"addr add 10.0.0.{number}/24 dev eth0", "link set eth0 up")
        return space

    def _mount_shared_disk(self, children: Children) -> list[str]:
        """Mounts the disk in a new namespace, and returns the command prefix that enters it."""
        words = ["unshare", "--mount", "/bin/sh", "-c", _SHARED_DISK, "disk", SHARED_DISK]
        keeper = children.spawn(words, env=ENV, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.shared_disk = Path(f"/proc/{keeper.pid}/root{SHARED_DISK}")
        wait_for((self.shared_disk / "ready").exists, _START_S, "the shared disk")
        return ["nsenter", f"--mount=/proc/{keeper.pid}/ns/mnt", "--"]

    def _start(self) -> None:
        folder = Path(tempfile.gettempdir()) / f"polity-site-{secrets.token_hex(8)}"
        self._children = Children(cleanup=folder)
        folder.mkdir(mode=0o700)
        self.shared = folder / "shared"
        self.shared.mkdir()
        self.switch = Namespace(self._children)
        self.switch.ip("link add br0 type bridge", "link set br0 up")
        enter = self._mount_shared_disk(self._children) if self._has_shared_disk else []
        for number in range(1, self._size + 1):
            self.hosts.append(Host(number, folder, self.shared, self._children, self._tree, enter))
            self.hosts[-1].boot(self._connect(number))
        for host in self.hosts:
            host.wait_until_up()


def _cgroup() -> str:
    """The folder of this process in the hierarchy of control groups, version 2."""
    mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
    root = next(words[1] for words in mounts if words[2] == "cgroup2")
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return root + next(line.removeprefix("0::") for line in lines if line.startswith("0::")).rstrip("/")


def _is_removed(group: str) -> bool:
    for path, _, _ in os.walk(group, topdown=False):
        with contextlib.suppress(OSError):
            os.rmdir(path)
    return not os.path.exists(group)
