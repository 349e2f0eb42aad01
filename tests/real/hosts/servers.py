"""Adopts, restarts, moves, crashes and removes each server of servers.md, by the line there.

Prints a line for each server, and exits with 1 if any has failed. Needs root and mmdebstrap. The first run
builds a Debian with all the packages. Delete that folder when the table or polity needs other packages.
"""

import argparse
import json
import re
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from polity_cli.errors import PolityError
from tests.real.hosts import package, recipe_pages
from tests.real.hosts.machine import ROOT, Host, Site, obstacle
from tests.real.hosts.package import DEPENDENCIES, run

_WAIT_LIMIT_S = 300
_BASE = f"systemd-sysv,dbus,libpam-systemd,procps,serf,{DEPENDENCIES}"
# These would work on the kernel, which the hosts share with this machine.
_MASKED = (
    "systemd-sysctl systemd-modules-load systemd-binfmt systemd-pstore modprobe@ getty.target "
    "proc-sys-fs-binfmt_misc.automount systemd-journald-audit.socket"
)
_HTTP = b"GET / HTTP/1.0\r\n\r\n"
_SMB = b"\0\0\0\x2e\xffSMB\x72" + bytes(28) + b"\x0b\0\x02SMB 2.002\0"
_PROBES = {
    "Apache": (80, _HTTP),
    "BIND": (53, b"\0\x1b\0\1\0\0\0\1\0\0\0\0\0\0\7version\1x\0\0\x10\0\3"),
    "CUPS": (631, _HTTP),
    "Dovecot": (143, b""),
    "HAProxy": (81, _HTTP),
    "MariaDB": (3306, b""),
    "Mosquitto": (1883, b"\x10\x0c\0\4MQTT\4\2\0\x3c\0\0"),
    "nginx": (80, _HTTP),
    "OpenLDAP": (389, bytes.fromhex("300c020101600702010304008000")),
    "Postfix": (25, b""),
    "PostgreSQL": (5432, bytes.fromhex("0000000804d2162f")),
    "RabbitMQ": (5672, b"AMQP\0\0\x09\1"),
    "Redis": (6379, b"PING\r\n"),
    "Samba": (445, _SMB),
    "Squid": (3128, _HTTP),
    "Tomcat": (8080, _HTTP),
}
"""A port of each server, and a client's first message."""


class Server(NamedTuple):
    name: str
    package: str
    line: str

    @property
    def units(self) -> list[str]:
        return self.line.partition(" --")[0].split()[3:]

    def answers_on(self, host: Host) -> bool:
        port, request = _PROBES[self.name]
        with host.space.inside():
            connection = socket.socket()
        with connection:
            connection.settimeout(30)
            try:
                connection.connect(("127.0.0.1", port))
                connection.sendall(request)
                return bool(connection.recv(4096))
            except OSError:
                return False


def table() -> list[Server]:
    rows = re.findall(r"^\| (\w+) \| `(.+?)` \| `(.+?)` \|", recipe_pages.text("servers"), re.MULTILINE)
    return [Server(*row) for row in rows]


def build(tree: Path) -> None:
    unfinished = tree.with_suffix(".part")
    shutil.rmtree(unfinished, ignore_errors=True)
    tree.parent.mkdir(parents=True, exist_ok=True)
    packages = ",".join([_BASE, *(server.package for server in table())])
    run("unshare", "--mount", "mmdebstrap", "--variant=apt", f"--include={packages}", "trixie", unfinished)
    configure(unfinished)
    unfinished.rename(tree)


def configure(tree: Path) -> None:
    for wanted in tree.glob("etc/systemd/system/*.target.wants"):  # each trial enables its own server
        shutil.rmtree(wanted)
    run("systemctl", f"--root={tree}", "mask", *_MASKED.split())
    (tree / "etc/resolv.conf").write_text("")
    (tree / "var/lib/dbus/machine-id").unlink(missing_ok=True)
    # Debian takes the next port if the building machine has a server on the usual one.
    run("sed", "-i", "s/^port = .*/port = 5432/", *tree.glob("etc/postgresql/*/main/postgresql.conf"))
    with (tree / "etc/haproxy/haproxy.cfg").open("a") as file:
        file.write("\nfrontend web\n    bind :81\n")


def install_checkout(tree: Path) -> None:
    with tempfile.TemporaryDirectory(dir=tree / "tmp") as folder:
        built = package.build(Path(folder))
        run("chroot", tree, "dpkg", "--install", f"/{built.relative_to(tree)}")


def do(host: Host, script: str) -> str:
    return host.do(script, timeout_s=_WAIT_LIMIT_S)


class ServerScenario:
    """Each step begins where the one before it has ended."""

    def __init__(self, site: Site, server: Server) -> None:
        self._db1, self._db2 = self._hosts = site.hosts[:2]
        self._server = server
        self._units = " ".join(server.units)
        self._role = server.units[-1]
        self.warnings: list[str] = []

    def adopt(self) -> None:
        for host in self._hosts:  # as the package's installation does
            do(host, f"systemctl enable --now {self._units}")
        self._until(lambda: all(map(self._server.answers_on, self._hosts)), "the server without polity")
        show_starts = f"systemctl show --property=InvocationID {self._units}"
        before = do(self._db1, show_starts)
        for host in self._hosts:
            output = do(host, f"{self._server.line} --timeout {_WAIT_LIMIT_S} 2>&1")
            self.warnings = re.findall(r"^.*warning: .*$", output, re.MULTILINE)
        self._expect_only_on(self._db1)
        assert do(self._db1, show_starts) == before, "the server was restarted"
        boot = self._db2.run("systemd-analyze verify --man=no multi-user.target").stderr
        assert "cycle" not in boot, boot

    def restart(self) -> None:
        term = self._term()
        for host in self._hosts:
            do(host, f"systemctl restart {self._units}")
        self._expect_only_on(self._db1)
        assert self._term() == term, "the role was given up"

    def move(self) -> None:
        do(self._db1, f"polity transfer {self._role} --to db2 --until-up --timeout {_WAIT_LIMIT_S}")
        self._expect_only_on(self._db2)
        self._until(lambda: not self._db1.run("polity status --strict").returncode, "a green status")
        log = do(self._db1, f"polity log {self._role}")
        assert "kill" not in log, log

    def crash(self) -> None:
        whom = "all" if self._db2.property(self._role, "MainPID") == "0" else "main"
        do(self._db2, f"systemctl kill --kill-whom={whom} --signal=KILL {self._role}")
        self._expect_only_on(self._db1)

    def remove(self) -> None:
        for host in (self._db2, self._db1):
            do(host, f"polity service remove {self._role}")
            self._check_gone(host)
            assert not do(host, "find /etc/systemd /usr/local -name 'zz-polity*'"), "a drop-in is left"
        do(self._db2, f"systemctl start {self._units}")
        self._until(lambda: self._server.answers_on(self._db2), "the untied server, where it has crashed")
        for host in self._hosts:
            do(host, f"systemctl disable --now {self._units}")

    def _term(self) -> int:
        return json.loads(do(self._db1, f"polity who {self._role} --json"))["term"]

    def _expect_only_on(self, holder: Host) -> None:
        self._until(lambda: self._server.answers_on(holder), f"an answer from {holder.name}")
        self._check_gone(self._db2 if holder is self._db1 else self._db1)

    def _check_gone(self, host: Host) -> None:
        assert not self._server.answers_on(host), f"{host.name} answers"
        for unit in self._server.units:
            for group in Path(host.cgroup).glob(f"**/{unit}.service/cgroup.procs"):
                assert not group.read_text(), f"{unit} has processes on {host.name}"

    def _until(self, condition: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + _WAIT_LIMIT_S
        while not condition():
            assert time.monotonic() < deadline, f"waited {_WAIT_LIMIT_S} s for {what}"
            time.sleep(1)


def passes(site: Site, server: Server) -> bool:
    print(f"{server.name:12}", end="", flush=True)
    trial = ServerScenario(site, server)
    for step in (trial.adopt, trial.restart, trial.move, trial.crash, trial.remove):
        began = time.monotonic()
        try:
            step()
        except (AssertionError, PolityError) as error:
            print(f"{step.__name__} FAILED: {error}\n{site['db1'].run('polity status').stdout}")
            print(*(host.log() for host in site.hosts[:2]), sep="\n", flush=True)
            return False
        print(f"{step.__name__} {time.monotonic() - began:.0f} s, ", end="", flush=True)
    print("ok", *trial.warnings, sep="\n    ", flush=True)
    return True


def failures(tree: Path, servers: list[Server]) -> list[str]:
    """Returns the names of the servers that have failed. After each of those, the others get new hosts."""
    if not servers:
        return []
    with Site(3, tree=tree) as site:
        for host in site.hosts:
            host.run("systemctl is-system-running --wait; systemctl log-target journal")
        do(site["db1"], "polity init; cp /var/lib/serf/keyring key")
        for host in site.hosts[1:]:
            do(host, "polity join 10.0.0.1 --key-file key")
        failed = next((server for server in servers if not passes(site, server)), None)
    if failed is None:
        return []
    return [failed.name, *failures(tree, servers[servers.index(failed) + 1 :])]


def main() -> None:
    servers = {server.name.lower(): server for server in table()}
    parser = argparse.ArgumentParser(prog="python -m tests.real.hosts.servers", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="SERVER", help=f"{', '.join(servers)} [all]")
    parser.add_argument("--tree", type=Path, default=ROOT / "build/servers", help="keeps the built Debian")
    given = parser.parse_args()
    if unknown := set(given.names) - servers.keys():
        parser.error(f"the table has no {', '.join(unknown)}; --help lists the servers")
    if reason := obstacle() or package.obstacle():
        sys.exit(f"not here: {reason}")
    tree = given.tree.resolve()
    if not tree.exists():
        build(tree)
    install_checkout(tree)
    if failed := failures(tree, [servers[name] for name in given.names or servers]):
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
