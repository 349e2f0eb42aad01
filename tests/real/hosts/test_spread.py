"""Services spread over three hosts with systemd: by failover, --prefer, and `polity rebalance`."""

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import UNITS, answer, wait_until_standing_by
from tests.real.hosts.spreading import ROLES, add, holders, install, load, starts, take_over

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]


@pytest.fixture
def site(site_of):
    made = site_of(3)
    set_up(made)
    return made


def moves(found):
    return [(move["role"], move["to"]) for move in found["moves"]]


def test_nine_services_spread_after_a_node_failure_and_are_even_after_a_rebalance(site):
    db1, db2, db3 = site.hosts
    install(site, ROLES)
    for host in site.hosts:
        add(host, ROLES)
    assert load(site, ROLES) == {"db1": 9}
    take_over(site, db1, ROLES)
    assert sorted(load(site, ROLES).values()) == [4, 5]

    site.plug_in(db1)
    for role in ROLES:
        wait_for(lambda role=role: "db1" in (answer(db2, f"who {role}").get("waiting") or ()), 90, "db1")
    planned = answer(db2, "rebalance --dry-run")
    assert (len(planned["moves"]), len(starts(site))) == (3, 18), "nothing moves back unasked"
    assert db3.do("polity rebalance", timeout_s=240).endswith("now: 3 on db1, 3 on db2, 3 on db3\n")
    assert [(role, node) for role, node, _ in starts(site)[18:]] == moves(planned)
    assert load(site, ROLES) == {"db1": 3, "db2": 3, "db3": 3}
    assert (moves(answer(db1, "rebalance")), len(starts(site))) == ([], 21)

    db2.do("polity drain", timeout_s=240)
    assert sorted(load(site, ROLES).values()) == [4, 5]


def test_a_rebalance_on_a_node_that_has_just_booted_knows_the_standbys(site):
    db1, db2, db3 = site.hosts
    roles = ROLES[:2]
    install(site, roles)
    add(db1, roles)
    site.pull_plug(db3)
    add(db2, roles)
    site.plug_in(db3)

    def reports():
        return sum(node["has_report"] for node in answer(db3, "status").get("nodes", ()))

    wait_for(lambda: reports() == 3, 60, "db3 to reach all nodes")
    done = db3.run("polity rebalance", timeout_s=240)
    assert done.stdout.endswith("now: 1 on db1, 1 on db2\n"), done
    assert "has no standby" not in done.stderr


def test_changing_the_preferred_node_stops_nothing_and_a_pin_or_failure_overrides_it(site):
    db1, db2, db3 = site.hosts
    install(site, ["web"])
    assert "there is no node named db7" in answer(db1, "service add web --prefer db7")["error"]
    db1.do("systemctl start web")  # it is adopted away from its home
    for host in site.hosts:
        add(host, ["web"], "--prefer db2")
    for host in site.hosts:
        assert not answer(host, "service add web --prefer db3")["interrupts"]
    wait_for(lambda: answer(db1, "who web")["waiting"] == ["db3", "db2"], 60, "the new home to be first")
    assert [found["prefer"] for found in answer(db2, "service list")["services"]] == ["db3"] * 3

    db2.do("polity pin web")
    assert answer(db2, "rebalance")["notes"] == {"web": "stays on db1: it is pinned"}
    db2.do("polity unpin web")
    assert len(starts(site)) == 1

    db3.install(f"{UNITS}/web.service.d/broken.conf", "[Service]\nExecStartPre=false\n")
    db3.do("systemctl daemon-reload")
    failed = answer(db2, "rebalance")
    assert (failed["outcome"], failed["exit_code"]) == ("incomplete", 3)
    assert "web is up again on" in failed["error"]
    assert (
        "cannot move to its preferred node db3: it is not eligible"
        in answer(db2, "rebalance")["notes"]["web"]
    )

    db3.do(f"rm {UNITS}/web.service.d/broken.conf; systemctl daemon-reload; polity clear --node db3 web")
    wait_until_standing_by(db3, "web")
    assert " to its preferred node db3\n" in db2.do("polity rebalance")
    assert holders(site, ["web"]) == {"web": "db3"}
