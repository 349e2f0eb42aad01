"""Hosts on which the ordinary user `ops` runs Serf, with its own ports, token and handlers."""

import json
import shlex

from tests.real.hosts.hosts import KEY, wait_for

HOME = "/var/ops"
RPC_ADDR = "127.0.0.1:8373"
TOKEN = "my-token"
SERF_ENV = f"SERF_RPC_ADDR={RPC_ADDR} SERF_RPC_AUTH={TOKEN}"


def as_ops(script):
    """Return a command with which root runs `script` as ops, in that user's home directory."""
    path = f"{HOME}/.local/bin:/usr/local/bin:/usr/bin:/bin"
    user = "setpriv --reuid ops --regid ops --clear-groups"
    return f"{user} env -i -C {HOME} HOME={HOME} PATH={path} sh -ec {shlex.quote(script)}"


def add_user(host):
    host.do(f"useradd --create-home --home-dir {HOME} ops")


def start_serf(host, **settings):
    config = {
        "bind": f"{host.address}:8946",
        "rpc_addr": RPC_ADDR,
        "rpc_auth": TOKEN,
        "encrypt_key": KEY,
        "start_join": [] if host.number == 1 else ["10.0.0.1:8946"],
        **settings,
    }
    host.do(as_ops(f"mkdir -p serf; echo {shlex.quote(json.dumps(config))} >serf/node.json"))
    host.do(as_ops("setsid serf agent -config-dir serf -tag rack=7 >serf.log 2>&1 & echo $! >serf.pid"))
    wait_for_serf(host)


def wait_for_serf(host):
    wait_for(lambda: host.run(f"{SERF_ENV} serf members").returncode == 0, 30, f"Serf on {host.name}")
