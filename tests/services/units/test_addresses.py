"""Virtual IPs on a real kernel. Each scenario runs in its own network namespace."""

import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from polity_cli.errors import BadInput
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.address_keeper import AddressKeeper, lifetime_within
from polity_cli.services.units.resources.addresses import (
    Address,
    NetworkInterfaces,
    NoInterface,
    addresses_of,
)
from polity_cli.services.units.setup import address_conflicts
from polity_cli.system import clock, interfaces
from tests.proofs.simulator.source import source_with
from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import obstacle
from tests.support.needs import demand

NETWORK = """
mount -t tmpfs tmpfs /run
ip netns add other
ip link add eth0 up type veth peer name eth1 netns other
ip -n other link set eth1 up
ip address add 10.0.0.1/24 dev eth0
ip address add fd00::1/64 dev eth0 nodad
until ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done
exec "$@"
"""


def ip(words):
    return subprocess.check_output(["ip", *words.split()], text=True)


def keep(keeper, lifetime_s=600, *, may_add=True):
    with suppress(NoInterface):
        keeper.keep(lifetime_s, may_add=may_add)
    wait_for(lambda: keeper.is_kept, 30, "the thread")


def a_restart_of_the_network():
    keeper = AddressKeeper([Address("10.0.0.100/24")])
    keep(keeper)
    for restart in (["address del 10.0.0.1/24 dev eth0"], ["link set eth0 down", "address flush dev eth0"]):
        for step in restart:
            ip(step)
        keep(keeper)
        keeper.keep(600, may_add=True)  # the work goes on
        ip("link set eth0 up")
        ip("address add 10.0.0.1/24 dev eth0")
        ip("route replace default dev eth0")
        wait_for(lambda: "10.0.0.100" in ip("-4 address").partition("10.0.0.1/24")[2], 30, "the address")
        assert "10.0.0.0/24" in ip("route")
        assert "src 10.0.0.1 " in ip("route get 192.0.2.1")
    keeper.remove()
    assert "10.0.0.1/24" in ip("address")


def a_pulled_cable():
    keeper = AddressKeeper([Address("10.0.0.100")])
    keep(keeper)
    ip("-n other link set eth1 down")
    wait_for(lambda: interfaces.is_unplugged("eth0"), 30, "the link to go")
    ip("address del 10.0.0.100/32 dev eth0")
    keep(keeper)
    with pytest.raises(NoInterface, match="has no link"):
        keeper.keep(600, may_add=True)
    ip("-n other link set eth1 up")
    wait_for(keeper.presence, 30, "the address to return")


def a_late_thread():
    keeper = AddressKeeper([Address(f"10.0.0.{number}/24") for number in range(100, 200)])
    with keeper._changing:  # holds the thread up, but not the caller
        keeper.keep(600, may_add=True)
        clock.source = source_with(boottime_s=lambda: clock.SYSTEM.boottime_s() + 500)
    wait_for(lambda: keeper.is_kept, 30, "the thread")
    lifetimes = [
        int(rest.partition("sec")[0]) for rest in ip("-4 address show dynamic").split("valid_lft")[1:]
    ]
    assert len(lifetimes) == 100
    assert max(lifetimes) < 100
    with keeper._changing:
        keeper.keep(600, may_add=True)
        keeper.drop()
    keep(keeper, may_add=False)
    assert not keeper.presence()


def another_subnet():
    keeper = AddressKeeper(addresses_of(["203.0.113.10/29", "2001:db8::5/64"], ["eth0"]))
    keep(keeper)
    assert "src 203.0.113.10" in ip("route get 203.0.113.9")
    assert "2001:db8::/64" in ip("-6 route")
    ip("route add default via 10.0.0.254")
    ip("route add 198.51.100.0/24 via 203.0.113.9")
    assert "src 203.0.113.10" in ip("route get 198.51.100.1")
    assert "src 10.0.0.1 " in ip("route get 192.0.2.1")
    ip("route del 198.51.100.0/24")
    keeper.remove()
    assert "203.0.113" not in ip("route") + ip("address")


def a_subnet_that_others_join():
    Path("/proc/sys/net/ipv4/conf/all/promote_secondaries").write_text("0")
    Path("/proc/sys/net/ipv4/conf/eth0/promote_secondaries").write_text("0")
    first, second = addresses_of(["203.0.113.10/29", "203.0.113.11/29"], ["eth0"])
    interface = socket.if_nametoindex("eth0")
    interfaces.assign(interfaces.as_virtual_ip(first.with_prefix), interface, 600)  # as 0.2.0 did
    for address in (first, second):
        NetworkInterfaces([address]).set(address, interface, 600)
    assert "/32" not in ip("-4 address")
    first.remove()
    assert second.present()

    ip("address add 203.0.113.12/29 dev eth0")
    ip("route add default via 203.0.113.9")
    NetworkInterfaces([second]).set(second, interface, 600)
    assert "src 203.0.113.12" in ip("route get 192.0.2.1")
    assert "src 203.0.113.12" in ip("route get 203.0.113.9")
    second.remove()
    assert "src 203.0.113.12" in ip("route get 192.0.2.1")


def an_adoption():
    ip("address add 10.0.0.100/24 dev eth0")
    address_conflicts.check_here(Definition("web", (), ("10.0.0.100/24",)))
    for needed in ("10.0.0.1/24", "10.0.0.255/32", "fd00::1/64"):
        with pytest.raises(BadInput):
            address_conflicts.check_here(Definition("web", (), (needed,)))
    keeper = AddressKeeper([address := Address("10.0.0.100/24")])
    keep(keeper)
    assert [entry.is_permanent for entry in address.present()] == [False]
    keeper.leave()
    assert [entry.is_permanent for entry in address.present()] == [True]


def an_address_in_use():
    ip("-n other address add 10.0.0.50/24 dev eth1")
    ip("-n other address add fd00::50/64 dev eth1 nodad")

    def conflict(text, holder=None):
        return address_conflicts._find_conflict(socket.if_nametoindex("eth0"), [Address(text)], holder)

    assert "in use" in str(conflict("10.0.0.50", address_conflicts._OtherHolder(None, ["10.0.0.5/24"])))
    assert not conflict("10.0.0.50", address_conflicts._OtherHolder(None, ["10.0.0.50/24"]))
    assert not conflict("10.0.0.51")
    assert "in use" in str(conflict("fd00::50"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "trial",
    [
        a_restart_of_the_network,
        a_pulled_cable,
        a_late_thread,
        another_subnet,
        a_subnet_that_others_join,
        an_adoption,
        an_address_in_use,
    ],
)
def test_virtual_ip_scenarios_pass_on_a_real_kernel(trial):
    demand(obstacle())
    code = f"import {__name__} as trials; trials.{trial.__name__}()"
    command = ["unshare", "--net", "--mount", "sh", "-ec", NETWORK, "-", sys.executable, "-c", code]
    subprocess.run(command, check=True, timeout=120, cwd=Path(__file__).parents[3])


def test_an_address_lifetime_is_rounded_down_except_in_its_last_second():
    assert [lifetime_within(cover_s) for cover_s in (-1, 0.4, 0.6, 1.9, 7)] == [0, 0, 1, 1, 7]


@pytest.mark.parametrize("network_interfaces", [["eth0", "b"], [""], ["eth0:1"], ["a b"]])
def test_unsuitable_network_interfaces_are_refused(network_interfaces):
    with pytest.raises(BadInput):
        addresses_of(["10.0.0.100"], network_interfaces)
