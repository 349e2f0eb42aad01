"""virtual-ip.md on three hosts: the address returns after each fault, and is never on two hosts."""

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from tests.real.hosts import floating
from tests.real.hosts.fixtures import Sites
from tests.real.hosts.floating import ADDRESS, Witness, answering, steady_holder
from tests.real.hosts.hosts import lives_by_heartbeats, set_up, wait_for
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.recipe_pages import commands, text
from tests.support.needs import demand

pytestmark = pytest.mark.slow
PAGE = "virtual-ip"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
UNIT = f"polity-service@{ADDRESS}.service"
(ADD,) = commands(PAGE, "Set it up")


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    demand(floating.obstacle())
    made = new_site()
    set_up(made)
    return made


@pytest.fixture(scope="module")
def witness(site: Site) -> Iterator[Witness]:
    """Follows the recipe, and watches the address from the start."""
    with closing(Witness(site)) as made:
        floating.install(site)
        yield made


@contextmanager
def fault(site: Site, witness: Witness) -> Iterator[Host]:
    """Yields the holder. After the block, waits until the client reaches the next holder."""
    holder = steady_holder(site, "address")
    wait_for(lambda: answering(site) == holder.name, 30, "the holder to answer")
    before = len(witness.counts())
    yield holder

    def is_announced() -> bool:
        """The client is silent meanwhile, so only a gratuitous ARP can change its cache."""
        cached = site.client.run("ip", "neighbour", "show", ADDRESS)
        holders = [host for host in site.hosts if ADDRESS in host.read("/proc/1/net/fib_trie")]
        return any(host.read("/sys/class/net/eth0/address").strip() in cached for host in holders)

    wait_for(lambda: any(witness.counts()[before:]), 30, "a host to take the address")
    assert max(witness.counts()) == 1, "two hosts had the address"
    wait_for(is_announced, 30, "the client to learn where the address is")
    wait_for(lambda: answering(site), 30, "the client to reach the address")


@pytest.fixture(autouse=True)
def former_holder_returns(site: Site, witness: Witness) -> Iterator[None]:
    """Undoes the fault after each test. The former holder must stand by again, without the address."""
    yield
    for host in site.hosts:
        if host.is_on:
            site.heal(host)
        else:
            site.plug_in(host)
    steady_holder(site, "address")
    assert max(witness.counts()) == 1, "two hosts had the address"


def test_the_address_fails_over_after_a_power_loss(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        assert holder.run(f"systemd-analyze verify {UNIT}").stderr == ""
        assert "dynamic" in holder.do(f"ip address show dev eth0 to {ADDRESS}"), "it has a lifetime"
        site.pull_plug(holder)


@pytest.mark.parametrize(
    "keep_carrier", [pytest.param(False, marks=pytest.mark.release), True], ids=["cable", "switch"]
)
def test_the_address_fails_over_during_a_temporary_partition(
    site: Site, witness: Witness, keep_carrier: bool
) -> None:
    with fault(site, witness) as holder:
        site.cut(holder, keep_carrier=keep_carrier)


@pytest.mark.release
def test_the_address_moves_when_its_holder_reboots(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        holder.do("systemctl start shutdown.target")
        assert "could not release" not in holder.log()
        site.pull_plug(holder)


@pytest.mark.release
def test_the_address_fails_over_if_the_other_hosts_reboot_while_the_holder_is_partitioned(
    site: Site, witness: Witness
) -> None:
    with fault(site, witness) as holder:
        others = [host for host in site.hosts if host is not holder]
        wait_for(
            lambda: all(lives_by_heartbeats(host, "address") for host in others), 60, "only beats to renew"
        )
        boots = {host.read(BOOT_ID) for host in site.hosts}
        site.cut(holder)
        for host in others:
            site.pull_plug(host)
        for host in others:
            site.plug_in(host)
            assert host.read(BOOT_ID) not in boots


def test_the_documented_commands_show_and_move_the_address(site: Site, witness: Witness) -> None:
    who, transfer, stop = commands(PAGE, "Move it")
    if steady_holder(site, "address").name == "db2":
        with fault(site, witness) as holder:
            holder.do(f"systemctl restart {UNIT}")
    with fault(site, witness) as holder:
        assert holder.name in site["db3"].do(who)
        site["db3"].do(transfer)
    with fault(site, witness) as holder:
        assert holder.name == "db2"
        holder.do(stop)
    holder.do(ADD)


@pytest.mark.parametrize("name", [pytest.param("KILL", marks=pytest.mark.release), "STOP"])
def test_the_address_fails_over_if_its_supervisor_is_killed_or_frozen(
    site: Site, witness: Witness, name: str
) -> None:
    with fault(site, witness) as holder:
        holder.do(f"systemctl kill --signal={name} {UNIT}")


@pytest.mark.release
def test_several_addresses_and_ipv6_are_supported(site: Site) -> None:
    db1, db2, db3 = site.hosts
    add = "polity service add --ip fd00::100/64 --ip 10.0.0.102/32 --role six"
    assert "no network interface is in the subnet" in db3.run(add).stderr
    assert "a static address" in db3.run("polity service add --ip 10.0.0.3/24").stderr
    site.client.ip("address add fd00::200/64 dev eth0 nodad")
    site.client.ip("neighbour add fd00::100 lladdr 02:00:00:00:00:99 nud stale dev eth0")
    for host in (db1, db2):
        host.do(f"ip address add fd00::{host.number}/64 dev eth0 nodad; {add}")
    for host in (db1, db2):
        interface = host.read("/sys/class/net/eth0/address").strip()
        wait_for(
            lambda interface=interface: (
                interface in site.client.run("ip", "-6", "neighbour", "show", "fd00::100")
            ),
            30,
            "the announcement",
        )
        assert f"src fd00::{host.number} " in host.do("ip route get fd00::200")
        assert "10.0.0.102/32" in host.do("ip address")
        assert not re.search("fd00::100|10.0.0.102", host.do("polity service remove six >&2; ip address"))


@pytest.mark.release
def test_a_node_that_lost_its_link_just_after_a_start_becomes_eligible_again(site: Site) -> None:
    host = site["db3"]
    host.do("ip link add wan up type veth peer name switch; ip link set switch up")
    wait_for(lambda: "state UP" in host.do("ip link show wan"), 30, "the link")
    # The check never passes, so the start is still under way when the link goes.
    check = "--health-cmd false --health-start-period 600"
    host.run(f"polity service add --ip 203.0.113.10 --interface wan --role wan --lease 3 --timeout 3 {check}")
    wait_for(lambda: "203.0.113.10/32" in host.do("ip address show wan"), 30, "the address")
    host.do("ip link set switch down")
    wait_for(lambda: "has no link" in host.do("polity log wan"), 30, "the end of the term")
    host.do("polity pause wan; ip link set switch up")
    wait_for(
        lambda: "standing by" in host.do("systemctl status -n0 polity-service@203.0.113.10"), 30, "a standby"
    )
    assert "has no link" not in host.do("polity clear wan"), "the node remembers a failed start"
    host.do("polity service remove wan")


@pytest.mark.release
def test_the_address_leaves_a_server_that_hangs(site: Site, witness: Witness) -> None:
    (check,) = re.findall(r"`(--health-cmd .*)`", text(PAGE))
    for host in site.hosts:
        # The hosts' server speaks no HTTP.
        host.install("/usr/local/bin/curl", "#!/bin/sh\nsocat -u -T 2 TCP:$3:80 - | grep .\n", mode=0o755)
        host.do(f"{ADD} {check}")
    with fault(site, witness) as holder:
        holder.do("systemctl kill --signal=STOP name")
    holder.do("systemctl kill --signal=CONT name")
    for host in site.hosts:
        host.do(f"{ADD} --replace")  # the other tests repeat the recipe's command without the check
    assert "unhealthy: the check ended with 1" in holder.do("polity log address")


def test_the_address_monitor_detects_even_a_brief_overlap(site: Site, witness: Witness) -> None:
    other = "10.0.0.101"
    with closing(Witness(site, other)) as second:
        site["db1"].do(f"ip address add {other} dev lo")
        site["db2"].do(f"printf 'address %s {other}/32 dev lo\\n' add del | ip -batch -")
        assert second.counts() == [1, 2, 1]
