"""`polity service add` and `remove` with systemd: refused, interrupted, or concurrent with others."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

from polity_cli.system.systemd import FALLBACK_UNIT_FOLDER
from tests.real.hosts.hosts import set_up
from tests.real.hosts.services import SLEEPS, UNITS, answer, install, pid, running

pytestmark = pytest.mark.slow
SYSTEMCTL = """#!/bin/sh
# Runs $ACTION at the moment $AT. Each change has two moments, known by a number and as in "before-stop".
moment() {
    echo >>/run/moments
    if [ "$AT" = "$1" ] || [ "$AT" = "$(wc -l </run/moments)" ]; then eval "$ACTION" >&2; fi
}
# $AT may also be a unit: that moment is the question whether it is active.
if [ "$*" = "show --property=Id,ActiveState -- $AT" ]; then eval "$ACTION" >&2; fi
case $1 in show* | cat | list-*) exec /bin/systemctl "$@" ;; esac
moment before-$1
/bin/systemctl "$@" || exit
moment after-$1
"""
KILL = "kill -KILL $PPID $$"
CTRL_C = "kill -INT $PPID $$"


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    made["db1"].install("/usr/local/meddling/systemctl", SYSTEMCTL, mode=0o755)
    return made


@pytest.fixture
def db1(site):
    return site["db1"]


def disturbed(host, words, moment, action):
    variables = f"PATH=/usr/local/meddling:$PATH AT={moment} ACTION='{action}'"
    return host.run(f"rm -f /run/moments; env --default-signal=INT {variables} polity {words}")


def traces(host, name):
    files = f"find {UNITS} {FALLBACK_UNIT_FOLDER} /run/polity-service -path '*{name}*' -path '*polity*'"
    return host.run(f"{files}; systemctl list-units --no-legend 'polity-service@{name}*'").stdout


def started(site, name):
    install(site, f"{name}.service", SLEEPS)
    site["db1"].do(f"systemctl start {name}")
    return pid(site["db1"], name)


def test_a_process_survives_interrupted_commands_and_a_second_adoption(site, db1):
    process = started(site, "shop")
    done = disturbed(db1, "service add shop", "after-start", CTRL_C)
    assert (done.returncode, "the same command" in done.stderr) == (130, True), done
    assert answer(db1, "service add shop")["outcome"] == "running"
    assert disturbed(db1, "service remove shop --keep-running", "before-daemon-reload", KILL).returncode
    assert answer(db1, "service remove shop --keep-running")["retired"]
    assert not traces(db1, "shop")
    assert answer(db1, "service add shop")["adopts"]
    assert pid(db1, "shop") == process


def test_a_new_check_is_tried_as_the_supervisor_would_run_it(site, db1):
    process = started(site, "checked")
    add = "service add checked --health-cmd"
    assert "no-such-check: not found" in answer(db1, f"{add} no-such-check")["error"]
    assert not traces(db1, "checked")
    db1.do(f"MINE=1 polity {add} 'test $POLITY_ROLE$PWD$MINE = checked/'")
    before = db1.do("systemctl cat polity-service@checked")
    assert "ended with 1: term 1" in answer(db1, f"{add} 'echo term $POLITY_TERM; false'")["error"]
    assert "took over 0.1 s" in answer(db1, f"{add} 'sleep 60' --health-timeout 0.1")["error"]
    assert (db1.do("systemctl cat polity-service@checked"), pid(db1, "checked")) == (before, process)


def test_a_pin_refuses_changes_and_a_removal_does_not_leave_the_role_blocked(site, db1):
    process = started(site, "held")
    for host in site.hosts[:2]:
        host.do("polity service add held")
    before = db1.do("systemctl cat polity-service@held")
    done = disturbed(db1, "service add held --fence manual", "after-enable", "polity pin held")
    assert done.returncode == 3, done
    assert (db1.do("systemctl cat polity-service@held"), pid(db1, "held")) == (before, process)
    db1.do("systemctl stop polity-service@held")
    assert db1.run("polity service remove held").returncode == 3
    db1.run("polity unpin held --timeout 2")  # no supervisor confirms it
    db1.do("polity service remove held")
    assert running(site, "held") is site["db2"]


@pytest.mark.release
def test_a_removal_is_refused_if_the_service_is_pinned_meanwhile(site, db1):
    before = started(site, "late")
    db1.do("polity service add late")
    assert disturbed(db1, "service remove late", "late.service", "polity pin late").returncode == 3
    assert pid(db1, "late") == before
    db1.do("polity unpin late; polity service remove late")


@pytest.mark.release
def test_commands_that_follow_an_interrupted_one_do_not_stop_the_service(site, db1):
    process = started(site, "front")
    install(site, "back.service", SLEEPS)
    add = "service add front back --role pair"
    assert disturbed(db1, add, "before-start", KILL).returncode
    db1.do(f"polity service reload; polity {add}")
    assert disturbed(db1, "service add front --role pair --drop back", "after-enable", KILL).returncode
    for words in ("service reload pair", "service add back"):
        assert "has not finished" in answer(db1, words)["error"]
    db1.do(f"polity {add}")
    for moment in ("before-disable", "before-daemon-reload"):
        assert disturbed(db1, "service remove pair --keep-running", moment, KILL).returncode
        assert answer(db1, add)["outcome"] == "running"
    assert pid(db1, "front") == process


@pytest.mark.release
@pytest.mark.parametrize("keeps_running", [True, False])
def test_the_same_command_finishes_after_a_kill_at_each_step(site, db1, keeps_running):
    name = "kept" if keeps_running else "ended"
    install(site, f"{name}.service", SLEEPS)
    process = started(site, name) if keeps_running else "0"
    add = f"service add {name} --role role-of-{name} --fence manual"
    remove = f"service remove role-of-{name} {'--keep-running' if keeps_running else ''}"
    for moment in count(1):
        if add_was_killed := disturbed(db1, add, moment, KILL).returncode:
            assert answer(db1, add).get("outcome") == "running", moment
        assert db1.property(f"polity-service@{name}", "UnitFileState") == "enabled"
        if remove_was_killed := disturbed(db1, remove, moment, KILL).returncode:
            assert answer(db1, remove).get("retired"), moment
        assert (db1.property(name, "MainPID"), traces(db1, name)) == (process, ""), moment
        if not (add_was_killed or remove_was_killed):
            break
    assert moment > 4


def test_add_notices_that_another_role_has_got_its_address_at_the_same_moment(site, db1):
    meet = "touch /run/shared/checked; until [ -e /run/shared/added ]; do sleep 0.2; done"
    add = "service add --ip 10.0.0.77/24 --timeout 40 --role"
    with ThreadPoolExecutor() as pool:
        late = pool.submit(disturbed, db1, f"{add} late", 1, meet)
        site["db2"].do("until [ -e /run/shared/checked ]; do sleep 0.2; done")
        site["db2"].do(f"polity {add} early; touch /run/shared/added")
        done = late.result()
    assert (done.returncode, "at the same moment" in done.stderr) == (8, True), done
    db1.do("polity service remove late")
    site["db2"].do("polity service remove early")


def test_init_restarts_an_agent_that_an_interrupted_run_has_left_with_old_settings(db1):
    db1.install("/etc/polity/polity.toml", "")
    assert answer(db1, "init")["commands"] == ["systemctl restart polity.service"]
    assert answer(db1, "init")["commands"] == []


def test_init_restarts_no_agent_that_has_reloaded_its_settings(db1):
    db1.install("/etc/polity/polity.toml", "")
    db1.do("systemctl reload polity")
    assert answer(db1, "init")["commands"] == []
    db1.install("/etc/polity/polity.toml", "")
    assert answer(db1, "init")["commands"] == ["systemctl restart polity.service"]
