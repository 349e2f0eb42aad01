"""The work that hosts do during a rolling reboot: nginx, a floating address and a job each minute."""

import shutil
import socket
from contextlib import suppress
from itertools import groupby

from tests.real.hosts import floating
from tests.real.hosts.floating import ADDRESS
from tests.real.hosts.hosts import on_all, set_up
from tests.real.hosts.machine import Site
from tests.real.netns.namespace import ENV
from tests.real.samples import reboots
from tests.support.needs import demand

ALL = ["db1", "db2", "db3"]
CHECK = "/etc/polity/reboot-check"
SICK_AFTER = "#!/bin/sh\n[ $1 = before ] && exit\necho no disk\nexit 1\n"
CRON = """PATH=/usr/local/bin:/usr/bin:/bin
* * * * * root polity run tick --slot '* * * * *' --conflict-exit-code 0 -- sh -c 'echo $POLITY_SLOT >>/run/shared/ticks'
"""  # noqa: E501


def install_web(site: Site) -> None:
    """Ties Debian's nginx and an address to the role web."""
    script = """
        cp /lib/systemd/system/nginx.service /usr/local/lib/systemd/system/
        systemctl enable nginx
        polity service add nginx --ip 10.0.0.100/24 --role web --lease 3
    """
    on_all(site, script)


def install_work(site: Site) -> None:
    demand(floating.obstacle())
    if not shutil.which("nginx", path=ENV["PATH"]):
        demand("there is no nginx here; `scripts/setup --all` installs it")
    set_up(site)
    for host in site.hosts:
        host.install("/etc/cron.d/tick", CRON)
    on_all(site, "systemctl enable --now cron")
    install_web(site)
    reboots.install(site)


def is_served(site: Site) -> bool:
    with site.client.inside(), socket.socket() as connection, suppress(OSError):
        connection.settimeout(0.1)
        connection.connect((ADDRESS, 80))
        connection.settimeout(5)
        connection.sendall(b"HEAD / HTTP/1.0\r\n\r\n")
        return b"nginx" in connection.recv(1000)
    return False


def allow_three_seats(site: Site) -> None:
    """Each host also notes when it is about to reboot, and when it is well again."""
    for host in site.hosts:
        host.install(CHECK, "#!/bin/sh\nhostname >>/run/shared/turns\n", mode=0o755)
    unit = "/etc/systemd/system/reboot-in-turn.service"
    on_all(site, f"sed -i 's/--max 1/--max 3/' {unit}; systemctl daemon-reload")


def turns(site: Site) -> list[str]:
    """Has a host twice if the turn of another host began before its own had ended."""
    return sorted(name for name, _ in groupby((site.shared / "turns").read_text().split()))
