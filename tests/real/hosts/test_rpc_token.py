"""The manual's steps for requiring an RPC token, on a cluster with a running service."""

import json
import re

import pytest

from tests.real.hosts.floating import steady_holder
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.machine import ROOT
from tests.support.pages import blocks

pytestmark = pytest.mark.release

PAGE = "operations/security"
SERF_CONFIG = "/etc/serf/polity-node.json"


def require_token(host):
    page = (ROOT / f"docs/{PAGE}.md").read_text(encoding="utf-8")

    def run_quoted(start):
        host.do(re.search(f"`({start}[^`]*)`", page)[1], timeout_s=120)

    run_quoted("polity drain")
    run_quoted("mkdir")
    run_quoted("chmod")
    config = json.loads(host.read(SERF_CONFIG)) | {"rpc_auth": host.read("/etc/polity/rpc-token").strip()}
    host.install(SERF_CONFIG, json.dumps(config), mode=0o600)
    [settings] = blocks(PAGE, "toml")
    host.install("/etc/polity/polity.toml", settings + host.read("/etc/polity/polity.toml"))
    run_quoted("systemctl restart")
    wait_for(lambda: host.run("polity voters").returncode == 0, 60, "the voters to respond", seen=host.log)
    assert "Authentication required" in host.run("serf members 2>&1").stdout
    run_quoted("polity undrain")


def test_each_node_gets_its_own_token_and_the_service_still_moves(site_of):
    site = site_of(3)
    set_up(site)
    for host in site.hosts:
        host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
    on_all(site, "polity service add web")
    for host in site.hosts:
        steady_holder(site, "web")
        require_token(host)
    holder = steady_holder(site, "web")
    target = site.hosts[holder.number % 3]
    holder.do(f"polity transfer web --to {target.name} --until-up")
    assert [host for host in site.hosts if host.runs("web.service", "sleep infinity")] == [target]
