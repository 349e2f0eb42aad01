"""Installs the Debian packages that one benchmark needs, in addition to Serf."""

import subprocess

from tests.support.releases import ROOT

_NETWORK = ("iproute2", "nftables")
_HOSTS = (*_NETWORK, "systemd", "dbus")
_PACEMAKER = (*_HOSTS, "pacemaker", "pacemaker-cli-utils", "corosync")
_ETCD = ("etcd-server",)
_ETCDCTL = (*_ETCD, "etcd-client")
PACKAGES = {
    "busy": _NETWORK,
    "crowded": _PACEMAKER,
    "etcd": _ETCDCTL,
    "faults": _NETWORK,
    "hold": _ETCD,
    "http": ("nginx",),
    "idle": _ETCDCTL,
    "links": (*_NETWORK, *_ETCD),
    "load": _ETCD,
    "loss": _NETWORK,
    "pacemaker": _PACEMAKER,
    "queue": _ETCDCTL,
    "recipes": (*_HOSTS, "keepalived", "socat", "iputils-arping"),
    "succession": _NETWORK,
    "takeover": (*_NETWORK, "keepalived"),
}


def install_packages(benchmark):
    if benchmark in PACKAGES and subprocess.call([ROOT / "scripts/setup", "--bench", *PACKAGES[benchmark]]):
        raise SystemExit(1)  # the script has printed the cause
