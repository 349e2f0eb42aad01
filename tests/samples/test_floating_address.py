"""docs/recipes/floating-address.md on three hosts: after each fault the address is back, and never on two."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from tests.samples import floating
from tests.samples.conftest import Sites
from tests.samples.floating import ADDRESS, Witness, answering, steady_holder
from tests.samples.hosts import lives_by_beats, on_all, set_up, wait_for
from tests.samples.machine import Host, Site
from tests.samples.recipe_pages import commands, text
from tests.support.needs import demand

pytestmark = pytest.mark.slow
PAGE = "floating-address"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
PROCESSES = """
polity=$(systemctl show --property=MainPID --value address)
watchdog=$(pgrep --oldest -P $polity)
command=$(pgrep -P $watchdog)
"""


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
            host.do("systemctl kill --kill-who=main --signal=CONT address || true")
        else:
            site.plug_in(host)
    steady_holder(site, "address")
    assert max(witness.counts()) == 1, "two hosts had the address"


def test_a_pulled_plug(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        assert holder.run("systemd-analyze verify address.service").stderr == ""
        site.pull_plug(holder)


@pytest.mark.parametrize("keep_carrier", [False, True], ids=["cable", "switch"])
def test_a_cut_that_heals(site: Site, witness: Witness, keep_carrier: bool) -> None:
    with fault(site, witness) as holder:
        site.cut(holder, keep_carrier=keep_carrier)


@pytest.mark.release
def test_a_reboot(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        holder.do("systemctl start shutdown.target")
        assert "not given back" not in holder.log()
        site.pull_plug(holder)


@pytest.mark.release
def test_the_other_hosts_boot_anew_and_the_holder_stays_away(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        others = [host for host in site.hosts if host is not holder]
        wait_for(lambda: all(lives_by_beats(host, "address") for host in others), 60, "only beats to renew")
        boots = {host.read(BOOT_ID) for host in site.hosts}
        site.cut(holder)
        for host in others:
            site.pull_plug(host)
        for host in others:
            site.plug_in(host)
            assert host.read(BOOT_ID) not in boots


def test_the_commands_that_show_and_move_it(site: Site, witness: Witness) -> None:
    who, transfer, stop = commands(PAGE, "Move it")
    if steady_holder(site, "address").name == "db2":
        with fault(site, witness) as holder:
            holder.do("systemctl restart address")
    with fault(site, witness) as holder:
        assert holder.name in site["db3"].do(who)
        site["db3"].do(transfer)
    with fault(site, witness) as holder:
        assert holder.name == "db2"
        holder.do(stop)
    assert holder.property("address", "Result") == "success"
    holder.do("systemctl start address")


@pytest.mark.parametrize("victims", ["$polity", "$watchdog", "$command", "$polity $watchdog $command"])
def test_kill_9(site: Site, witness: Witness, victims: str) -> None:
    with fault(site, witness) as holder:
        # The later victims may die of the first.
        holder.do(f"{PROCESSES}kill -KILL {victims} || true")


def test_a_stopped_polity(site: Site, witness: Witness) -> None:
    with fault(site, witness) as holder:
        holder.do(f"{PROCESSES}kill -STOP $polity")


def test_the_address_leaves_a_server_that_hangs(site: Site, witness: Witness) -> None:
    (check,) = re.findall(r"`(&& curl .*)`", text(PAGE))
    unit = "/etc/systemd/system/address.service"
    for host in site.hosts:
        # The hosts' server speaks no HTTP.
        host.install("/usr/local/bin/curl", "#!/bin/sh\nsocat -uT2 TCP:$3:80 - | grep .\n", mode=0o755)
        host.install(unit, host.read(unit).replace("/carrier", f"/carrier {check}"))
    on_all(site, "systemctl daemon-reload; systemctl restart address")
    with fault(site, witness) as holder:
        holder.do("systemctl kill --signal=STOP name")
    holder.do("systemctl kill --signal=CONT name")
    assert "unhealthy: the check ended with 1" in holder.do("polity log address")


def test_the_witness_sees_the_shortest_overlap(site: Site, witness: Witness) -> None:
    other = "10.0.0.101"
    with closing(Witness(site, other)) as second:
        site["db1"].do(f"ip address add {other} dev lo")
        site["db2"].do(f"printf 'address %s {other}/32 dev lo\\n' add del | ip -batch -")
        assert second.counts() == [1, 2, 1]
