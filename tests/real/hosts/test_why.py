"""polity explains its decisions in the debug log and in `polity log`, on hosts with systemd."""

import json

import pytest

from tests.real.hosts.hosts import KEY, install_unit, wait_for
from tests.real.hosts.services import (
    ONESHOT,
    SLEEPS,
    answer,
    install,
    running,
    wait_for_problem,
    wait_until_standing_by,
)

pytestmark = pytest.mark.slow

CONFIG = "/etc/polity/polity.toml"
SECRETS = {
    "Serf's key": KEY,
    "the RPC token": "token-5ecre7",
    "the URL of notifications": "notify-5ecre7",
    "the URL of a webhook": "watch-5ecre7",
    "the key of a webhook": "signing-5ecre7-5ecre7-5ecre7-5ecre7",
    "an argument of only_if": "fit-5ecre7",
    "an argument of a health check": "health-5ecre7",
    "an argument of a command": "run-5ecre7",
}
# Nothing listens at that port, so each delivery fails, and is logged.
TABLES = f"""
[notify]
url = "http://user:{SECRETS["the URL of notifications"]}@127.0.0.1:9/{SECRETS["the URL of notifications"]}"
heartbeat_url = "http://127.0.0.1:9/{SECRETS["the URL of notifications"]}"
[watch]
webhook = "http://127.0.0.1:9/{SECRETS["the URL of a webhook"]}"
secret_file = "/etc/polity/signing"
[roles.web]
candidate = false
only_if = "true {SECRETS["an argument of only_if"]}"
"""


@pytest.fixture
def site(site_of):
    """A new one for each test, because they search the whole logs."""
    made = site_of(3)
    install_unit(made)
    (made.shared / "key").write_text(KEY)
    for host in made.hosts:
        serf = {"rpc_auth": SECRETS["the RPC token"], "encrypt_key": KEY}
        host.install("/etc/serf/secrets.json", json.dumps(serf))
    made["db1"].do("polity init", timeout_s=90)
    for host in made.hosts[1:]:
        host.do("polity join 10.0.0.1 </run/shared/key", timeout_s=90)
    return made


def wait_for_line(host, text):
    wait_for(lambda: text in host.log(), 30, f"{host.name} to log {text!r}", seen=host.log)


def test_a_reload_enables_the_decision_log_which_contains_no_secrets(site):
    db1, db2, db3 = site.hosts
    install(site, "web.service", SLEEPS)
    check = f"--health-cmd 'test ! -e /run/sick -a {SECRETS['an argument of a health check']}'"
    for host in (db1, db2):
        host.do(f"polity service add web {check} --health-interval 0.2")
    processes = "systemctl show --property=MainPID --value polity polity-service@web web"
    before = db1.do(processes)
    assert "vote on" not in db1.log()

    configs = {host: host.read(CONFIG) for host in (db1, db2)}
    for host, config in configs.items():
        host.install("/etc/polity/signing", SECRETS["the key of a webhook"], mode=0o600)
        host.install(CONFIG, f'log_level = "debug"\n{config}{TABLES}')
        host.do("systemctl reload polity")
    for host in configs:
        # Only the agent's lines start with the time.
        wait_for_line(host, "\nthe log level is debug now")
    assert db1.do(processes) == before

    db1.do("touch /run/sick")
    assert running(site, "web", not_on=db1) is db2
    wait_for_line(db1, "web: releasing term 1: unhealthy: the check ended with 1; the work has stopped")
    wait_for_line(db2, "web: requesting the role, because it appears to be available")
    wait_for_line(db2, "because the previous holder stopped and released the role")
    wait_for_line(db2, "polity:work:web: acquired the lock")
    wait_for_line(db2, "term 3 db2")
    wait_for_line(db2, "polity agent: vote on")
    wait_for_line(db1, "webhook: web (term")
    run = db2.do(f"POLITY_LOG_LEVEL=debug polity run once -- true {SECRETS['an argument of a command']} 2>&1")
    assert "once: won term 1" in run
    wait_for(lambda: any("heartbeat" in host.log() for host in configs), 90, "a heartbeat to fail")
    logs = db1.log() + db2.log() + run
    assert SECRETS["the RPC token"] in db1.read("/etc/polity/rpc-token")
    assert KEY in db1.read("/var/lib/serf/keyring") + db1.read("/etc/serf/secrets.json")
    assert [name for name, secret in SECRETS.items() if secret in logs] == []

    for host, config in configs.items():
        host.install(CONFIG, config)
        host.do("systemctl reload polity")
    wait_for_line(db2, "\nthe log level is info now")
    for host in configs:
        host.do("polity service remove web")
    assert "vote on" not in db3.log()


def wait_for_log(host, role, text, terms=4):
    def log():
        return host.run(f"polity log {role} -n {terms}").stdout

    wait_for(lambda: text in log(), 60, f"the log to say {text!r}", seen=log)
    return log()


@pytest.mark.release
def test_the_log_distinguishes_stop_definition_change_quorum_loss_crash_and_reboot(site):
    db1, db2, db3 = site.hosts
    install(site, "shop.service", SLEEPS)
    for host in (db1, db2):
        host.do("polity service add shop --lease 4")

    db1.do("systemctl stop shop")
    wait_for_log(db3, "shop", "stopped by `systemctl stop`")
    assert running(site, "shop") is db2
    db1.do("systemctl start shop")
    wait_until_standing_by(db1, "shop")

    site.cut(db2)
    assert running(site, "shop", not_on=db2) is db1
    site.heal(db2)
    wait_for_log(db3, "shop", "db2     stopped the service, because this node could not reach a quorum")
    wait_until_standing_by(db2, "shop")

    site.pull_plug(db1)
    assert running(site, "shop") is db2
    site.plug_in(db1)
    wait_until_standing_by(db1, "shop")
    assert "quorum" not in wait_for_log(db3, "shop", "the lease of db1 was over", terms=2)

    db2.do("polity service add shop --lease 4 --fence manual")
    wait_for_log(db3, "shop", "stopped for a configuration change")
    holder = running(site, "shop")

    holder.do("systemctl start shutdown.target")
    wait_for_log(db3, "shop", "stopped for a shutdown or reboot")
    site.pull_plug(holder)
    site.plug_in(holder)
    wait_until_standing_by(holder, "shop")
    for host in (db1, db2):
        host.do("polity service remove shop")


@pytest.mark.release
def test_blocking_and_unblocking_are_logged_and_a_blocked_supervisor_applies_the_log_level(site):
    db1, db2, db3 = site.hosts
    install(site, "busy.service", f"{ONESHOT}ExecStart=true\nExecStop=test %H = db2\n")
    for host in (db1, db2):
        host.do("polity service add busy --fence none")
    db1.do("systemctl stop busy")
    wait_for_problem(site, "busy is blocked")
    wait_for_log(db3, "busy", "db1     blocked since then")

    seen = db1.log().count("\nthe log level is debug now")
    db1.install(CONFIG, f'log_level = "debug"\n{db1.read(CONFIG)}')
    db1.do("systemctl reload polity")
    wait_for(lambda: db1.log().count("\nthe log level is debug now") > seen, 30, "the supervisor's level")

    db3.do("polity service unblock busy --yes")
    assert running(site, "busy") is db2
    block, end = answer(db3, "log busy")["events"]
    assert (block["node"], block["text"].startswith("blocked for ")) == ("db1", True)
    assert (end["node"], end["text"]) == ("db1", "unblocked on db3")
