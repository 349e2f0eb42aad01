"""Who can use a node after `polity init` and `polity join`, and after `polity protect`."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.floating import steady_holder
from tests.real.hosts.hosts import KEY, SERF, install_unit, on_all, set_up, wait_for
from tests.real.hosts.page import recipe
from tests.support.releases import exported
from tests.support.shapes import mismatches

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PAGE = "operations/security.md"
GUEST = "setpriv --reuid=www-data --regid=www-data --init-groups env HOME=/var/www"
WEB = "/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n"
HANDLER = '{"event_handlers": ["query:count=serf members | wc -l"]}'
BEFORE_TOKENS = "2fec0b78"


def refusal(host, command, code):
    done = host.run(command, timeout_s=120)
    assert done.returncode == code, done
    return " ".join((done.stdout + done.stderr).split())


def warnings(host, prefix=""):
    findings = json.loads(host.run(f"{prefix} polity doctor --json").stdout)["findings"]
    return {it["check"]: it["advice"] for it in findings if it["level"] != "ok"}


def drained(host):
    return [it["name"] for it in json.loads(host.run("polity status --json").stdout)["work"]["drained"]]


def open_nodes(host):
    problems = json.loads(host.run("polity status --json").stdout)["work"]["problems"]
    return sorted(it["node"] for it in problems if it["kind"] == "no_token")


def assert_closed(host):
    for command in ("recall web", "drain --force", "job logs backup", "rotate-key"):
        assert "usermod -aG polity www-data" in refusal(host, f"{GUEST} polity {command}", 8)
    for command in ("keys -list", "members"):
        assert "Authentication required" in refusal(host, f"{GUEST} serf {command}", 1)
    token = host.read("/etc/polity/rpc-token").strip()
    search = "grep -rhs '' /etc/serf /etc/polity /etc/systemd /usr/local/lib/systemd /var/log/units"
    seen = host.run(f'{GUEST} sh -c "{search}; cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ"').stdout
    seen += host.do("systemctl show serf polity")
    assert len(token) == 64
    assert "rpc_auth_file" in seen
    assert token not in seen


def set_up_without_tokens(site, *options):
    """Sets the hosts up with the last release that created no token, for the programs of this one."""
    source = site.shared / "old"
    source.mkdir()
    old = f"PYTHONPATH={exported(BEFORE_TOKENS, source)} /opt/polity/bin/python -P -m polity_cli"
    install_unit(site)
    first, *others = site.hosts
    first.do(f"{old} init {' '.join(options)}; cp /var/lib/serf/keyring /run/shared/key", timeout_s=90)
    for host in others:
        host.do(f"{old} join 10.0.0.1 </run/shared/key", timeout_s=90)
    assert first.do(f"{GUEST} serf members")


def test_your_own_serf_needs_a_token_or_your_consent(site_of):
    site = site_of(2)
    db1, db2 = site.hosts
    install_unit(site)
    for host in site.hosts:
        host.install("/etc/serf/mine.json", json.dumps({"bind": host.address, "encrypt_key": KEY}))
        host.do("systemctl start serf")
        wait_for(lambda: host.run("serf members").returncode == 0, 60, "Serf")  # noqa: B023
    assert "--allow-no-token" in refusal(db2, "polity join 10.0.0.1", 8)
    said = refusal(db1, "polity init --expect 1", 8)
    assert db1.do("ls /etc/serf") == db2.do("ls /etc/serf") == "mine.json\n"
    db1.do(re.search("`(printf .*?)`", said)[1] + "; systemctl restart serf")
    wait_for(lambda: "Authentication" in db1.run("serf members 2>&1").stdout, 60, "Serf")
    db1.do("polity init --expect 1", timeout_s=90)
    assert db1.run(f"{GUEST} polity elect a").returncode == 8
    assert 'rpc_user = "root"' in db1.read("/etc/polity/polity.toml")

    join = "polity join 10.0.0.1 --no-vote"
    db2.do(f"{join} --allow-no-token", timeout_s=90)
    assert (open_nodes(db1), "rpc token" in warnings(db2)) == ([], False)
    db2.do(f"rm /etc/serf/polity-no-token; {join}", timeout_s=90)  # as an earlier release has left it
    wait_for(lambda: open_nodes(db1) == ["db2"], 60, "the warning")
    assert "rpc-auth.json" in refusal(db2, "polity protect", 8)
    assert json.loads(db2.do(f"{join} --allow-no-token --json"))["commands"] == []
    assert open_nodes(db1) == []


def test_protect_keeps_the_quorum_and_names_what_it_breaks(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    set_up_without_tokens(site)
    wait_for(lambda: open_nodes(db1) == ["db1", "db2", "db3"], 60, "the warnings")
    unit = "[Service]\nUser=www-data\nExecStart=polity run a -- true\n"
    db1.install("/etc/systemd/system/task@.service", unit)
    db1.install("/etc/systemd/system/member.service", f"{unit}SupplementaryGroups=polity\n")
    db1.install("/opt/report", "#!/bin/sh\nserf members\n", mode=0o755)
    entries = ["@daily root polity elect a", "0 3 * * * daemon /opt/report", "@daily daemon true"]
    db1.install("/etc/cron.d/mine", "\n".join([*entries, "# @daily daemon polity elect a\n"]))
    db1.do("systemctl daemon-reload; polity job add ask --at @yearly --user www-data -- polity who a")
    losers = [
        "the job ask (user www-data)",
        "the unit task@.service (user www-data)",
        "line 2 of /etc/cron.d/mine (user daemon)",
    ]
    assert json.loads(db1.do("polity protect --dry-run --json"))["lose_access"] == losers

    db3.do("systemctl stop polity serf")
    for command in ("polity protect", "polity protect --no-drain"):
        said = refusal(db1, command, 3)
        assert ("while db3 does not answer" in said, "--no-drain" in said) == (True, False), said
        assert "`polity voters remove NODE`" in said
    assert (db1.read("/etc/polity/rpc-token"), drained(db2)) == ("", [])

    db3.do("systemctl start serf polity")
    wait_for(lambda: db1.run("polity voters --ready").returncode == 0, 90, "db3")
    db1.install(
        "/opt/broken/systemctl", '#!/bin/sh\n[ "$1" != restart ] && exec /bin/systemctl "$@"\n', mode=0o755
    )
    assert losers[0] in refusal(db1, "PATH=/opt/broken:$PATH polity protect --no-drain", 8)
    db3.do("systemctl stop polity serf")
    hint = re.search("`(polity protect .*?)`", refusal(db1, "polity protect", 3))[1]
    said = refusal(db1, hint, 0)
    assert ("may stop the services" in said, "db1 is protected" in said) == (True, True), said
    assert_closed(db1)


def test_only_root_and_the_group_can_use_a_new_node(site_of):
    site = site_of(1)
    host = site["db1"]
    host.install("/etc/serf/count.json", HANDLER)
    host.install("/etc/polity/polity.toml", '[notify]\nurl = "http://127.0.0.1:1/SECRET"\n', mode=0o600)
    plan = host.do("polity init --dry-run; rm /etc/polity/polity.toml")
    assert ('"rpc_auth": "..."' in plan, re.search("SECRET|[0-9a-f]{64}", plan)) == (True, None)
    assert "\npolity:" not in host.read("/etc/group")
    set_up(site, "--expect 1 --http")
    assert_closed(host)
    assert "Response from 'db1': 1" in host.do(f"{SERF} query count")
    (((_, members),),) = recipe("Using the serf command", PAGE)
    assert "alive" in host.do(members)

    said = refusal(host, f"{GUEST} polity status", 8)
    page = re.search(r"http://\S+", said)[0]
    host.do(f"{GUEST} /usr/bin/python3 -c \"import urllib.request as u; u.urlopen('{page}status')\"")
    library = "/opt/polity/bin/python -c 'import polity_cli; polity_cli.Polity().query_role(\"a\")'"
    assert "the group polity" in refusal(host, f"{GUEST} {library}", 1)
    unit = "Type=oneshot\nUser=www-data\nSupplementaryGroups=polity\nExecStart=polity run lock -- true"
    host.install("/etc/systemd/system/task.service", f"[Service]\n{unit}\n")
    host.do("systemctl start task")
    host.do(re.search("`(usermod.*?)`", said)[1])
    assert "log in again" in refusal(host, f"{GUEST.replace('init-groups', 'clear-groups')} polity who a", 8)
    host.do(f"{GUEST} polity elect a; {GUEST} {library}")
    host.do("polity job add ask --at @yearly --user www-data -- polity who a; polity job run ask")
    assert warnings(host, GUEST).keys() == warnings(host).keys()

    again = json.loads(host.do("polity init --json"))
    assert (again["files"], again["commands"]) == ([], [])
    assert host.do("polity protect") == "db1 is protected.\n"

    host.do("systemd-run -u other serf agent -node=other -bind=127.0.0.1:8946 -rpc-addr=127.0.0.1:8373")
    members = "polity members --rpc-addr 127.0.0.1:8373"
    wait_for(lambda: "other" in host.run(members).stdout, 60, "the second Serf")
    assert "correct rpc_addr" in refusal(host, "polity init --rpc-addr 127.0.0.1:8373", 8)
    host.do("systemctl stop other; polity members --rpc-addr localhost:7373")

    # Configuration management replaces the whole file.
    host.install("/etc/polity/polity.toml", 'log_level = "debug"\n')
    host.do("systemctl restart polity; polity elect b --wait")


@pytest.mark.release
@pytest.mark.parametrize("mode", ["--agent", "--hook"])
def test_serf_and_the_agent_may_run_as_other_users(site_of, mode):
    site = site_of(1)
    host = site["db1"]
    host.do("useradd --system --user-group serf")
    host.install("/etc/serf/count.json", HANDLER)
    host.install("/etc/systemd/system/serf.service.d/user.conf", "[Service]\nUser=serf\nExecStartPre=\n")
    agent = "[Service]\nUser=daemon\nEnvironment=POLITY_STATE_DIR=%S/polity\n"
    host.install("/etc/systemd/system/polity.service.d/user.conf", agent)
    set_up(site, "--expect 1", mode)
    assert 'rpc_user = "serf"' in host.read("/etc/polity/polity.toml")
    assert "Response from 'db1': 1" in host.do(f"{SERF} query count")
    host.do("polity elect a")
    assert host.do("stat -c %U /etc/serf/polity.env") == "root\n"
    assert_closed(host)


def test_existing_nodes_are_protected_at_once_and_the_service_still_moves(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    set_up_without_tokens(site)
    for host in site.hosts:
        host.install(*WEB)
        host.install("/etc/serf/count.json", HANDLER)
    on_all(site, "polity service add web")
    steady_holder(site, "web")
    assert json.loads(db2.do("polity join 10.0.0.1 --json"))["files"] == []
    assert "`polity protect`" in warnings(db1)["rpc token"]
    db1.do("serf tags -set rack=7")
    db2.do("polity elect primary")
    assert "holds elected roles" in refusal(db2, "polity protect", 3)
    assert (db2.read("/etc/polity/rpc-token"), drained(db2)) == ("", [])
    db2.do("polity resign primary")
    db1.do("systemd-run --unit=mine polity watch")
    wait_for(lambda: "in mine.service" in db1.do("polity protect --dry-run"), 60, "the watcher to connect")

    with ThreadPoolExecutor() as pool:
        said = list(pool.map(lambda host: host.do("polity protect", timeout_s=400), site.hosts))
    assert said[0].startswith("db1 is protected, and can run services and jobs again.\n")
    assert re.findall(r"in (\S+\.service)", "".join(said)) == ["mine.service"]
    assert drained(db1) == []
    assert len({host.read("/etc/polity/rpc-token") for host in site.hosts}) == 3
    assert_closed(db1)
    assert "rpc token" not in warnings(db1)
    assert "rack=7" in db1.do(f"{SERF} members")
    assert "Response from 'db3': 3" in db3.do(f"{SERF} query -node db3 count")
    holder = steady_holder(site, "web")
    target = site.hosts[holder.number % 3]
    holder.do(f"polity transfer web --to {target.name} --until-up")
    assert [host for host in site.hosts if host.runs("web.service", "sleep infinity")] == [target]


@pytest.mark.release
def test_an_interrupted_command_continues_and_keeps_the_operators_drain(site_of):
    site = site_of(3)
    db1, db2, db3 = site.hosts
    set_up_without_tokens(site)
    stuck = '#!/bin/sh\n[ "$1" != restart ] || { touch /run/stuck; sleep 600; }\nexec /bin/systemctl "$@"\n'
    db1.install("/opt/stuck/systemctl", stuck, mode=0o755)
    first = db1.start(["sh", "-c", "echo $$ >/run/pid; PATH=/opt/stuck:$PATH exec polity protect"])
    wait_for(lambda: db1.run("ls /run/stuck").returncode == 0, 120, "the files to be written")
    assert "another `polity protect`" in refusal(db1, "polity protect", 8)
    db1.do("kill -KILL -$(cat /run/pid)")
    first.communicate()
    assert "`polity protect`" in warnings(db1)["serf"]
    assert "`polity protect`" in refusal(db1, "polity init", 7)
    assert drained(db2) == ["db1"]
    answer = json.loads(db1.do("polity protect --json", timeout_s=200))
    assert (answer["outcome"], answer["files"], mismatches(answer)) == ("protected", [], [])
    assert drained(db1) == []
    assert_closed(db1)

    db2.do("polity drain --reason 'new disk'; polity protect", timeout_s=200)
    assert drained(db2) == ["db2"]

    # Serf alone is restarted after an interruption, so the supervisor lacks the token.
    db2.do("polity undrain")
    for host in (db2, db3):
        host.install(*WEB)
        host.do("polity service add web", timeout_s=120)
    db3.install("/opt/broken/systemctl", stuck.replace("sleep 600", "exit 1"), mode=0o755)
    refusal(db3, "PATH=/opt/broken:$PATH polity protect", 8)
    db3.do("systemctl restart serf")
    wait_for(lambda: db3.run(f"{SERF} members").stdout.count(" alive ") == 3, 60, "Serf")
    answer = json.loads(db3.do("polity protect --json", timeout_s=200))
    assert "polity-service@web.service" in answer["restarted"]
    assert drained(db2) == []


@pytest.mark.release
@pytest.mark.parametrize("mode", ["--agent", "--hook"])
def test_the_only_voter_is_protected_without_a_drain(site_of, mode):
    site = site_of(1)
    host = site["db1"]
    assert "not set up yet" in refusal(host, "polity protect", 8)
    set_up_without_tokens(site, "--expect 1", mode)
    if mode == "--agent":
        host.install(*WEB)
        host.do("polity service add web")
        host.do("polity job add long --at @yearly --shell 'touch /run/started; sleep 600'")
        host.do("systemctl start --no-block polity-job-manual@long")
        wait_for(lambda: host.run("ls /run/started").returncode == 0, 60, "the job to start")
    hint = re.search("`(polity protect .*?)`", refusal(host, "polity protect", 3))[1]
    said = refusal(host, hint, 0)
    assert ("polity-job" in said, "too few other voters" in said) == (False, True), said
    assert_closed(host)
    host.do("polity elect a")
    if mode == "--agent":
        wait_for(lambda: host.runs("web.service", "sleep infinity"), 90, "the service", seen=host.log)
    assert json.loads(host.do("polity init --json"))["files"] == []
