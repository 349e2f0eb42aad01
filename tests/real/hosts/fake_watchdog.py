"""The shipped owner of the watchdog, with a device that resets nothing. Hosts share this machine's kernel.

The device exists if /etc/has-watchdog does. While it is armed, /run/fed has the time of its last feeding.
"""

import os
from pathlib import Path

from polity_cli.services.units import watchdog_owner
from polity_cli.system.clock import boottime_s

FED = "/run/fed"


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


def install_without_tests(host, python):
    """The same for the installation that this interpreter uses, which lacks the tests."""
    path = "/usr/local/lib/fake_watchdog.py"
    host.install(path, Path(__file__).read_text())
    _replace_owner(host, f"{python} {path}")


def _replace_owner(host, command):
    text = f"[Service]\nPrivateDevices=yes\nExecStart=\nExecStart={command}\n"
    host.install("/etc/systemd/system/polity-watchdog.service.d/fake.conf", text)
    host.do("touch /etc/has-watchdog")


if __name__ == "__main__":
    watchdog_owner.serve(Device)
