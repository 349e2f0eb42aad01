"""A [roles.NAME] table next to real jobs and services."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, UNITS, answer, install, pid

pytestmark = pytest.mark.slow

CONFIG = "/etc/polity/polity.toml"


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    return made


def add_table(host, role, line="priority = 0"):
    host.do(f"mkdir -p /etc/polity; printf '[roles.{role}]\\n{line}\\n' >>{CONFIG}; systemctl reload polity")


def await_holder(host, role):
    wait_for(lambda: answer(host, f"who {role}").get("holder") == host.name, 60, f"{role} on {host.name}")


def start_unmanaged(site, name):
    install(site, f"{name}.service", SLEEPS)
    site["db1"].do(f"systemctl start {name}")
    return pid(site["db1"], name)


def test_a_table_that_only_restricts_leaves_the_role_to_a_service(site):
    db1, db2, _ = site.hosts
    process = start_unmanaged(site, "web")
    add_table(db2, "web")
    add_table(db2, "primary", "candidate = true\\npriority = 1")  # so that its turn comes last
    await_holder(db2, "primary")
    assert answer(db1, "who web")["term"] == 0
    assert answer(db1, "service add web --timeout 40")["outcome"] == "running"
    assert pid(db1, "web") == process


def test_a_service_is_adopted_although_an_agent_wins_its_role_after_the_check(site):
    db1, db2, _ = site.hosts
    process = start_unmanaged(site, "wiki")
    barrier = "touch /run/shared/checked; until test -e /run/shared/won; do sleep 0.1; done"
    db1.install(
        f"{UNITS}/polity-service@wiki.service.d/race.conf", f"[Service]\nExecStartPre=sh -c '{barrier}'\n"
    )
    with ThreadPoolExecutor() as pool:
        added = pool.submit(db1.do, "polity service add wiki --timeout 60", timeout_s=120)
        try:
            wait_for((site.shared / "checked").exists, 60, "the supervisor's start")
            add_table(db2, "wiki", "candidate = true")
            await_holder(db2, "wiki")
        finally:
            (site.shared / "won").touch()
    assert added.result() == "db1 holds wiki, and runs wiki.service\n"
    assert pid(db1, "wiki") == process


@pytest.mark.release
def test_the_hint_for_an_agent_that_keeps_the_role_works(site):
    db1, db2, _ = site.hosts
    process = start_unmanaged(site, "cache")
    add_table(db2, "cache", "takeover_delay = 60")
    await_holder(db2, "cache")
    hint = answer(db1, "service add cache --timeout 8")["hint"]
    setting, _, recall = re.findall("`(.*?)`", hint)
    db2.do(f"echo '{setting}' >>{CONFIG}; systemctl reload polity; {recall}")
    assert answer(db1, "service add cache")["outcome"] == "running"
    assert pid(db1, "cache") == process
