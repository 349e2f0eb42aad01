"""A real Docker inside of hosts in namespaces, with the stack of docs/guides/recipes/container.md."""

import json
import os
import re

from tests.real.hosts import recipe_pages

PLUGIN = os.environ.get("COMPOSE_PLUGIN", "/usr/libexec/docker/cli-plugins/docker-compose")
FOLDER = "/var/shop"
"""In place of /srv/shop, because the hosts share /srv with this machine."""
_PROGRAM = """#!/bin/busybox sh
[ "$1" != migrate ] || exit 0
trap 'exit 0' TERM
echo $HOSTNAME >>/data/starts
while busybox sleep 0.5; do :; done
"""
_INSTALL = f"""
cp /lib/systemd/system/docker.s* /lib/systemd/system/containerd.service /usr/local/lib/systemd/system/
mkdir -p {FOLDER} /opt/image/bin /usr/local/lib/docker/cli-plugins
ln -sf {PLUGIN} /usr/local/lib/docker/cli-plugins/docker-compose
cp /bin/busybox /opt/image/bin/
systemctl enable docker
"""
IMPORT_IMAGE = """tar -C /opt/image -c . | docker import --change 'ENTRYPOINT ["/web"]' - localhost/web"""


def obstacle(compose):
    program = PLUGIN if compose == "docker compose" else "/usr/bin/docker-compose"
    for path in ("/lib/systemd/system/docker.service", "/bin/busybox", program):
        if not os.path.exists(path):
            return f"there is no {path}; see tests/README.md"
    return None


def install(host, settings):
    """The daemon gets no bridge, because a host cannot change the kernel's settings."""
    network = {"bridge": "none", "iptables": False, "ip-forward": False}
    host.install("/etc/docker/daemon.json", json.dumps(network | settings))
    host.install("/opt/image/web", _PROGRAM, mode=0o755)
    # systemd does this on a real machine. No mount of a host has a peer outside of it.
    sharing = "[Service]\nExecStartPre=mount --make-rshared /\n"
    host.install("/etc/systemd/system/containerd.service.d/sharing.conf", sharing)
    host.do(_INSTALL)


def recipe_file(language):
    section = recipe_pages.text("container").partition("\n## Compose\n")[2]
    return re.search(f"```{language}\n(.*?)```", section, re.DOTALL)[1].replace("/srv/shop", FOLDER)


def recipe_line(heading):
    return recipe_pages.commands("container", heading)[-1].replace("srv-shop", "var-shop")


def runs_web(host):
    """Asks the kernel, and not the engine."""
    return host.is_on and host.run("pgrep -f '^/bin/busybox sh /web$'").returncode == 0
