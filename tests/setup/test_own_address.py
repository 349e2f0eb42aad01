"""Which address a node takes, and what `polity doctor` says about it."""

import json
import subprocess
import sys

import pytest

from polity_cli.doctor import address as doctor
from polity_cli.errors import BadInput
from polity_cli.serf.config import SerfConfig
from polity_cli.setup import own_address
from polity_cli.setup.addresses import GossipAddress
from polity_cli.system.interfaces import OwnAddress
from tests.real.hosts.machine import obstacle
from tests.real.netns.namespace import ENV

NAT = OwnAddress("10.0.2.15", "nat0")
INTERFACE = OwnAddress("10.0.0.1", "card0")
FLOATING = OwnAddress("10.0.0.100", "tun0", may_float=True)
STABLE = OwnAddress("fd00::1", "card0")
TEMPORARY = OwnAddress("fd00::a:b:c:d", "card0", is_temporary=True)
ALIAS = OwnAddress("10.0.7.1", "card0:1")
ALL = [FLOATING, NAT, TEMPORARY, STABLE, INTERFACE, ALIAS]

INTERFACES = """
ip link set lo up
ip link add card0 type veth peer name card1
echo 0 >/proc/sys/net/ipv6/conf/card0/accept_dad
echo 2 >/proc/sys/net/ipv6/conf/card0/use_tempaddr
ip link set card0 up
ip address add 10.0.0.1/24 dev card0
ip address add 10.0.0.2/24 dev card0
ip address add 10.0.0.100/32 dev card0
ip address add 10.0.7.1 peer 10.0.7.2/24 dev card0 label card0:1
ip address add 10.0.8.1/24 dev card0 preferred_lft 0
ip address add fd00::1/64 dev card0 mngtmpaddr nodad
ip address add 10.0.9.1/24 dev card1
until ip address show temporary | grep -q inet6; do sleep 0.05; done
exec "$@"
"""


@pytest.fixture
def machine(monkeypatch):
    """Gives this machine addresses, and the one from which it sends to other machines."""

    def give(addresses, routed=None):
        for module in (own_address, doctor):
            monkeypatch.setattr(module, "own_addresses", lambda: addresses)
        monkeypatch.setattr(own_address, "source_towards", lambda host: routed.host if routed else "")
        monkeypatch.setattr(doctor, "is_local", lambda host: any(own.host == host for own in addresses))

    return give


def test_the_kernels_addresses_are_read():
    if reason := obstacle():
        pytest.skip(reason)
    code = "import json, polity_cli.system.interfaces as i; print(json.dumps(i.own_addresses()))"
    command = ["unshare", "--net", "sh", "-ec", INTERFACES, "-", sys.executable, "-c", code]
    output = subprocess.check_output(command, env=ENV, timeout=60)
    found = {OwnAddress(*row) for row in json.loads(output)}
    (private,) = [own for own in found if ":" in own.host and own != STABLE]
    assert private.is_temporary
    assert found - {private} == {
        INTERFACE,
        STABLE,
        ALIAS,
        OwnAddress("10.0.0.2", "card0", may_float=True),
        OwnAddress("10.0.0.100", "card0", may_float=True),
        OwnAddress("10.0.8.1", "card0", is_temporary=True),
    }


@pytest.mark.parametrize(
    ("addresses", "routed", "chosen", "words"),
    [
        ([INTERFACE, STABLE, FLOATING], INTERFACE, INTERFACE, ""),
        ([NAT, INTERFACE, FLOATING], NAT, NAT, "reach this machine at 10.0.0.1 (card0) instead"),
        ([TEMPORARY, STABLE], TEMPORARY, STABLE, ""),
        ([TEMPORARY], TEMPORARY, TEMPORARY, "is temporary"),
        ([FLOATING, INTERFACE], None, INTERFACE, ""),
        ([INTERFACE, ALIAS], None, INTERFACE, "10.0.7.1"),
        ([TEMPORARY, STABLE], None, STABLE, ""),
        ([FLOATING], None, FLOATING, ""),
    ],
)
def test_routes_select_a_stable_address_and_an_uncertain_choice_is_reported(
    machine, addresses, routed, chosen, words
):
    machine(addresses, routed)
    assert own_address.choose_by_routes(None) == chosen.host
    note = own_address.note(chosen.host, is_guess=True)
    assert words in note
    assert ("--address" in note) == bool(words)


def test_two_interfaces_without_a_default_route_need_the_address_option(machine):
    machine([NAT, INTERFACE, FLOATING])
    with pytest.raises(BadInput, match=r"addresses are: 10.0.2.15 \(nat0\), 10.0.0.1 \(card0\)$"):
        own_address.choose_by_routes(None)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("card0", "10.0.0.1:7946"),
        ("card0:7000", "10.0.0.1:7000"),
        ("card0:1", "10.0.7.1:7946"),
        ("card0:1:7000", "10.0.7.1:7000"),
        ("10.0.0.0/24", "10.0.0.1:7946"),
        ("10.0.0.0/24:7000", "10.0.0.1:7000"),
        ("10.0.2.15/16", "10.0.2.15:7946"),
        ("fd00::/64", "[fd00::1]:7946"),
        ("fd00::/64:7000", "[fd00::1]:7000"),
        ("[fd00::/64]:7000", "[fd00::1]:7000"),
        ("[fd00::1]:7000", "[fd00::1]:7000"),
        ("fd00::1", "[fd00::1]:7946"),
        ("10.0.2.15:7000", "10.0.2.15:7000"),
    ],
)
def test_the_option_takes_an_address_an_interface_or_a_subnet(machine, text, address):
    machine(ALL)
    assert str(own_address.choose_by_option(text, None, None)) == address


def test_of_several_addresses_the_current_one_is_kept_or_else_the_seed_decides(machine):
    machine(ALL)
    assert (
        own_address.choose_by_option("10.0.0.0/16", GossipAddress(ALIAS.host), GossipAddress("10.0.0.2")).host
        == ALIAS.host
    )
    assert own_address.choose_by_option("10.0.0.0/16", None, GossipAddress("10.0.2.1")).host == NAT.host
    assert own_address.choose_by_option("card0", GossipAddress(TEMPORARY.host), None).host == STABLE.host
    assert (
        own_address.choose_by_option("card0", GossipAddress("10.9.9.9"), GossipAddress("fd00::2")).host
        == STABLE.host
    )
    assert (
        own_address.choose_by_option("10.0.0.0/24", GossipAddress(FLOATING.host), None).host == INTERFACE.host
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("10.1.0.0/16", "no usable address in 10.1.0.0/16"),
        ("lo", "no usable address on lo"),
        ("10.0.0.0/33", "not a subnet"),
        ("card0:70000", "not a port"),
        ("10.0.0.0/24:", "not a port"),
        ("", "not an address"),
    ],
)
def test_an_address_option_that_matches_nothing_is_refused(machine, text, words):
    machine(ALL)
    with pytest.raises(BadInput, match=words):
        own_address.choose_by_option(text, None, None)


def findings(address, *, file="polity-node.json", is_alone=False, **settings):
    config = SerfConfig("/etc/serf", {f"/etc/serf/{file}": {"bind": str(address), **settings}}, {})
    assert doctor.configured_address(config) == address
    return [(each.level, each.advice) for each in doctor.check_address(config, address, is_alone=is_alone)]


def test_doctor_gives_the_command_for_an_address_that_is_gone(machine):
    machine([INTERFACE, FLOATING, STABLE])
    ((level, advice),) = findings(
        GossipAddress("10.0.0.9", 7000), retry_join=["10.0.0.9:7000", "10.0.0.2:7946"]
    )
    assert level == "FAIL"
    assert advice.endswith("`polity join 10.0.0.2 --address 10.0.0.1:7000`")
    assert (
        "correct `bind` in /etc/serf/mine.json" in findings(GossipAddress("10.0.0.9"), file="mine.json")[0][1]
    )


def test_doctor_suggests_no_address_of_another_network(machine):
    machine([NAT])
    assert findings(GossipAddress("10.0.0.9"))[0][1].endswith("--address ADDRESS`")
    machine([NAT, FLOATING._replace(interface="card0")])  # as in clouds, whose addresses have no subnet
    assert findings(GossipAddress("10.0.0.9"))[0][1].endswith("--address 10.0.0.100`")


def test_doctor_warns_about_a_temporary_address_and_an_interface_without_peers(machine):
    machine([NAT, INTERFACE, TEMPORARY, STABLE])
    assert findings(GossipAddress(NAT.host)) == []
    assert findings(GossipAddress(TEMPORARY.host)) == [("warn", "run `polity init --address fd00::1`")]
    assert "`polity init --address 10.0.0.1`" in findings(GossipAddress(NAT.host), is_alone=True)[0][1]
