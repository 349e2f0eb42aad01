"""Installs the random operator's units on a host. Each one imitates a common kind of server.

| unit | behaviour |
| --- | --- |
| `db` | starts and stops slowly, has no stop timeout, refuses to stop while its disk is full, is enabled |
| `web` | exits with status 143 after SIGTERM, is enabled |
| `cache` | ignores SIGTERM, so systemd has to kill it |
| `pool` | starts slowly |
| `extra` | fails to start once, when the operator has planned that |
| `app` | is not managed by polity, and pulls in `db` with `Wants=` |
"""

from pathlib import Path

from tests.real.hosts.machine import SHARED_DISK, Host
from tests.real.hosts.outages import workload
from tests.real.hosts.outages.view import MOUNT, SERVICES, UNITS

PROGRAM = "/usr/local/bin/work"
_FOLDER = "/etc/systemd/system"
_ENABLED = ("db.service", "web.service")
_STOP_TIMEOUTS = {"db": "infinity", "cache": "1"}
_FIRST_PORT = 8000
_SERVICE = """[Unit]
StartLimitIntervalSec=0
After={after}
[Service]
Type=notify
ExecStartPre=test ! -e /var/broken-%n
ExecStart={program} serve %N {port}
TimeoutStopSec={stop_timeout}
[Install]
WantedBy=multi-user.target
"""
_CHECK = """#!/bin/bash
read -r answer </dev/tcp/127.0.0.1/{port} && test "$answer" = ok
"""
_OTHER_UNITS = {
    MOUNT: f"[Mount]\nWhat={SHARED_DISK}\nWhere=/var/data\nType=none\nOptions=bind\n",
    "app.service": "[Unit]\nWants=db.service\nAfter=db.service\n[Service]\nType=oneshot\nExecStart=true\n",
    "shutdown.target": "[Unit]\nDefaultDependencies=no\n",
}


def install(host: Host) -> None:
    source = Path(workload.__file__).read_text()
    host.install(PROGRAM, f"#!/opt/polity/bin/python -IS\n{source}", mode=0o755)
    for port, unit in enumerate(SERVICES, _FIRST_PORT):
        name = unit.removesuffix(".service")
        after = MOUNT if name == "db" else ""
        stop_timeout = _STOP_TIMEOUTS.get(name, "90")
        text = _SERVICE.format(after=after, program=PROGRAM, port=port, stop_timeout=stop_timeout)
        host.install(f"{_FOLDER}/{unit}", text)
        host.install(_check_of(unit), _CHECK.format(port=port), mode=0o755)
    for unit, text in _OTHER_UNITS.items():
        host.install(f"{_FOLDER}/{unit}", text)
    host.do("mkdir -p /var/data; systemctl daemon-reload")


def enable_managed(host: Host, managed: frozenset[str]) -> None:
    """Enable units only while polity manages them. Otherwise a boot would start them on several nodes."""
    for unit in _ENABLED:
        link = Path(f"/proc/{host.pid}/root{_FOLDER}/multi-user.target.wants/{unit}")
        if unit not in managed:
            link.unlink(missing_ok=True)
        elif not link.is_symlink():
            link.symlink_to(f"{_FOLDER}/{unit}")


def main_unit(role: str) -> str:
    """Return the server that every definition of a role contains, or "" for a virtual IP."""
    units = UNITS[role][0]
    return units[-1] if units else ""


def health_check(role: str) -> str:
    """Return a --health-cmd that connects to the role's server."""
    unit = main_unit(role)
    return _check_of(unit) if unit else "true"


def _check_of(unit: str) -> str:
    return f"/usr/local/bin/check-{unit.removesuffix('.service')}"
