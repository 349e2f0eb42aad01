"""Virtual IPs with Debian's ifupdown and a real DHCP lease. db2 is router, server and client."""

import re
import shutil

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import UNITS, answer
from tests.real.netns.namespace import ENV

pytestmark = pytest.mark.release
INTERFACES = """auto eth0 eth1
iface eth0 inet static
    address 10.0.0.1/24
iface eth1 inet dhcp
"""
SERVER = """[Service]
ExecStart=dnsmasq --keep-in-foreground --conf-file=/dev/null --port=0 --interface=eth1 --leasefile-ro \
--dhcp-authoritative --dhcp-range=10.64.0.{0},10.64.0.{0},2m --dhcp-option=option:T1,4
"""


def offer(server, number):
    """Let the server refuse all leases but that of this address."""
    server.install(f"{UNITS}/dhcp.service", SERVER.format(number))
    server.do("systemctl daemon-reload; systemctl restart dhcp")


def sources(host):
    """Return the address from which a host would send to each subnet, and beyond its router."""
    routes = host.run("for ip in 10.0.0.2 10.64.0.2 192.0.2.1; do ip route get $ip; done").stdout
    return re.findall(r" src (\S+)", routes)


@pytest.mark.parametrize("interfaces", ["", "--interface eth0 --interface eth1"], ids=["by subnet", "named"])
def test_virtual_ips_survive_an_ifupdown_restart_and_a_new_dhcp_lease(site_of, interfaces):
    if not all(shutil.which(tool, path=ENV["PATH"]) for tool in ("ifup", "dhclient", "dnsmasq", "ping")):
        pytest.skip("this needs the packages ifupdown, isc-dhcp-client, dnsmasq-base and iputils-ping")
    site = site_of(3)
    holder, server, _ = site.hosts
    holder.space.ip(f"link add eth1 type veth peer name eth1 netns {server.space.pid}")
    server.space.ip("address add 10.64.0.2/24 dev eth1", "link set eth1 up")
    offer(server, 30)
    holder.install("/etc/network/interfaces", INTERFACES)
    holder.do("ip address flush dev eth0; ifup eth0")
    set_up(site)
    holder.do("ifup eth1")
    holder.do(
        f"polity service add --ip 10.0.0.100/24 --ip 10.64.0.100/24 --role address --lease 30 {interfaces}"
    )

    def check(own):
        def is_reached():
            pings = "ping -c1 -W1 10.0.0.100 && ping -c1 -W1 10.64.0.100"
            return f"{own}/24" in holder.do("ip address") and server.run(pings).returncode == 0

        wait_for(is_reached, 90, "both addresses", seen=lambda: holder.do("ip address; ip route"))
        wait_for(lambda: sources(holder) == ["10.0.0.1", own, own], 30, "the node's own routes")
        assert answer(server, "who address")["term"] == 1

    check("10.64.0.30")
    for _ in range(3):
        holder.do("ifdown -a; ifup -a")  # as networking.service does
        check("10.64.0.30")
    offer(server, 31)
    check("10.64.0.31")
    assert "10.64.0.30" not in holder.do("ip address")
    holder.do("polity service remove address")
    assert " src 10.64.0.31 " in holder.do("ip route get 192.0.2.1")
