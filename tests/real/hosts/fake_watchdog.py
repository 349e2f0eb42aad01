"""The shipped owner of the watchdog, with a device that resets nothing. Hosts share this machine's kernel.

The device exists if /etc/has-watchdog does. While it is armed, /run/fed has the time of its last feeding.
"""

import os
from pathlib import Path

from polity_cli.services.units import watchdog_owner
from polity_cli.system.clock import boottime_s

FED = "/run/fed"
_WITH_THE_UNITS_PYTHON = r"""#!/bin/sh
set -- $(sed -n 's/^ExecStart=//p' /etc/systemd/system/polity-watchdog.service | tr -d '"')
case $1 in */polity) set -- $(sed -n '1s/^#!//p' "$1") ;; esac
exec "$1" /usr/local/lib/fake_watchdog.py
"""


class Device:
    timeout_s = 2

    def __init__(self):
        if not os.path.exists("/etc/has-watchdog"):
            raise OSError(0, "the kernel lists no such device")
        self.feed()

    def feed(self):
        Path(f"{FED}.new").write_text(str(boottime_s()))
        os.rename(f"{FED}.new", FED)

    def disarm(self):
        os.unlink(FED)


def install(host):
    """Call this before any `--fence watchdog` on a host in namespaces."""
    _replace_owner(host, f"/opt/polity/bin/python -m {__name__}")


def install_without_tests(host):
    """The same for an installation that lacks the tests. The owner fails if its unit is outdated."""
    host.install("/usr/local/lib/fake_watchdog.py", Path(__file__).read_text())
    host.install("/usr/local/lib/fake-watchdog", _WITH_THE_UNITS_PYTHON, mode=0o755)
    _replace_owner(host, "/usr/local/lib/fake-watchdog")


def _replace_owner(host, command):
    text = f"[Service]\nPrivateDevices=yes\nExecStart=\nExecStart={command}\n"
    host.install("/etc/systemd/system/polity-watchdog.service.d/fake.conf", text)
    host.do("touch /etc/has-watchdog")


if __name__ == "__main__":
    watchdog_owner.serve(Device)
