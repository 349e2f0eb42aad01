"""The sample playbook, on three hosts with Serf and polity but without configuration."""

import json
import re
import shlex
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import KEY, install_unit
from tests.real.hosts.machine import SAMPLES, Site
from tests.real.hosts.services import active
from tests.real.netns.namespace import ENV
from tests.support.needs import demand

_ANSIBLE = Path(sys.executable).parent / "ansible-playbook"
_LIMIT_S = 200
pytestmark = [pytest.mark.release, pytest.mark.timeout(3 * _LIMIT_S)]  # up to three plays, with `first`
WORK = {
    "polity_services": [["web"]],
    "polity_jobs": [["backup", "--at", "0 3 * * *", "--env", "WORD=secret-path", "true"]],
    "polity_notify_url": "http://127.0.0.1:8099/secret-path",
}
MIGRATION = """#!/bin/sh
# The result is visible on all hosts, like in a database.
if [ "$1" = --check ]; then exec test -e "/run/shared/done-$2"; fi
echo "$POLITY_NODE $*" >>/run/shared/ran
if [ -e /run/shared/broken ]; then exit 3; fi
: >"/run/shared/done-$1"
"""


class Play:
    """Runs the playbook and keeps the exit code and output of Ansible."""

    def __init__(self, site: Site, *options: str, **variables: object) -> None:
        done = subprocess.run(
            [
                str(_ANSIBLE),
                f"--inventory={site.shared}/inventory.json",
                *options,
                f"--extra-vars={json.dumps(variables)}",
                str(SAMPLES / "playbook.yml"),
            ],
            env={
                **{name: value for name, value in ENV.items() if not name.startswith("ANSIBLE_")},
                "LC_ALL": "C.UTF-8",
                "ANSIBLE_HOME": f"{site.shared}/ansible",
                "ANSIBLE_REMOTE_TEMP": f"{site.shared}/ansible",
                "ANSIBLE_PIPELINING": "1",
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_LIMIT_S,
        )
        self.code = done.returncode
        self.said = done.stdout + done.stderr
        self.recap = done.stdout.partition("PLAY RECAP")[2]

    def count(self, name: str) -> list[int]:
        """A count of the recap for each host."""
        return [int(number) for number in re.findall(rf"\b{name}=(\d+)", self.recap)]

    def changed(self, task: str) -> int:
        """The number of hosts that this task changed."""
        found = re.search(rf"^(?:TASK|RUNNING HANDLER) \[{task}.*?\n\n", self.said, re.MULTILINE | re.DOTALL)
        assert found is not None, f"no {task} in\n{self.said}"
        return len(_changed_hosts(found[0]))

    def changes(self) -> list[tuple[str, str]]:
        """Each task and host with a change. Any host may run the migration."""
        return sorted(
            ("migration", "") if "migration" in task else (task, host)
            for task, output in re.findall(r"(?ms)^TASK \[(.*?)\](.*?)(?=^TASK|^PLAY)", self.said)
            for host in _changed_hosts(output)
        )


def _changed_hosts(output: str) -> list[str]:
    """Return a host for each change of a task. A loop with `no_log` also prints a summary, which is none."""
    return re.findall(r"(?m)^changed: \[(\w+)" + (r".*\(item=" if "(item=" in output else ""), output)


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    return prepared_site(new_site)


def prepared_site(new_site: Sites) -> Site:
    if not _ANSIBLE.exists():
        demand("there is no ansible-playbook here; `scripts/setup --all` installs it")
    made = new_site()
    install_unit(made)
    hosts = {}
    for host in made.hosts:
        host.install("/usr/local/bin/run-migration", MIGRATION, mode=0o755)
        host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
        # Ansible has no connection type for namespaces, so this interpreter runs its modules on the host.
        python = made.shared / f"python-{host.name}"
        enter = shlex.join(host.command("--wd=/"))
        python.write_text(f'#!/bin/sh\nexec {enter} /opt/polity/bin/python "$@"\n')
        python.chmod(0o755)
        hosts[host.name] = {
            "ansible_connection": "local",
            "ansible_python_interpreter": str(python),
            "address": f"10.0.0.{host.name[2:]}",
        }
    (made.shared / "inventory.json").write_text(json.dumps({"polity": {"hosts": hosts, "vars": WORK}}))
    return made


def ran(site: Site) -> list[str]:
    return (site.shared / "ran").read_text().splitlines()


@pytest.fixture(scope="module")
def fresh_check(site: Site) -> Play:
    return Play(site, "--check", "--diff", release="2026.9")


@pytest.fixture(scope="module")
def first(site: Site, fresh_check: Play) -> Play:
    """The first run of the playbook, which sets the hosts up."""
    return Play(site, release="2026.9")


def test_the_playbook_bootstraps_a_cluster_migrates_once_and_is_idempotent(site: Site, first: Play) -> None:
    assert first.code == 0, first.said
    assert [line.split()[1:] for line in ran(site)] == [["2026.9"]], first.said
    tasks = {"Initialize the first node": 1, "Join the other nodes": 2, "Run the migration": 1}
    tasks |= {"Save the notification URL": 3, "Configure notifications": 3}
    tasks |= {"Add the services": 3, "Add the jobs": 3}
    for task, hosts in tasks.items():
        assert first.changed(task) == hosts, first.said
    voters = json.loads(site["db1"].do("polity voters --json"))
    assert (len(voters["voters"]), voters["quorum"]) == (3, 2)
    (key,) = json.loads(site["db3"].read("/var/lib/serf/keyring"))
    again = Play(site, "--limit=db1,db2", "-vvv", release="2026.9")
    assert again.code == 0, again.said
    assert again.count("changed") == [0, 0], again.said
    assert key not in again.said
    assert "secret-path" not in first.said + again.said
    assert [host.property("web", "ActiveState") for host in site.hosts].count("active") == 1
    assert "db1, db2, db3" in site["db1"].do("polity job list")
    assert len(ran(site)) == 1


def test_a_failed_migration_can_be_repeated(site: Site, first: Play, request: pytest.FixtureRequest) -> None:
    assert first.code == 0, first.said
    request.addfinalizer(partial((site.shared / "ran").write_text, (site.shared / "ran").read_text()))
    (site.shared / "broken").touch()
    # The migration fails with 3, which is also polity's code for "another node holds the role".
    failed = Play(
        site,
        "--limit=db1,db2",
        "--start-at-task=Find the hosts that can run the migration",
        release="2026.48",
        longest_migration_s=5,
    )
    assert failed.code != 0, failed.said
    assert failed.count("failed") == [1, 1], failed.said
    check = Play(
        site,
        "--check",
        "--limit=db1",
        "--start-at-task=Find the hosts that can run the migration",
        release="2026.48",
    )
    assert (check.count("failed"), check.changes()) == ([1], []), check.said
    (site.shared / "broken").unlink()
    site["db3"].do("polity run migration --slot-id 2026.48-2 -- run-migration 2026.48")
    assert [line.split()[1] for line in ran(site)[1:]] == ["2026.48", "2026.48"]


def test_a_running_service_keeps_its_process_and_no_other_host_starts_it(site: Site, first: Play) -> None:
    assert first.code == 0, first.said
    _, db2, db3 = site.hosts
    unit = "[Service]\nExecStartPre=sh -c 'echo %H %N >>/run/shared/starts'\nExecStart=sleep infinity\n"
    for host in site.hosts:
        for name in ("cache", "proxy"):
            host.install(f"/etc/systemd/system/{name}.service", unit)
    db2.do("systemctl start proxy")
    db3.do("systemctl start proxy cache")
    starts = (site.shared / "starts").read_text()
    # With one fork, the first host would always win the role.
    options = "--forks=1", "--start-at-task=Find running services"
    work = {"polity_services": [["cache"], ["proxy"]], "polity_jobs": []}
    unclear = Play(site, *options, **work)
    assert "It runs on db2, db3" in unclear.said
    assert (unclear.code != 0, unclear.count("changed")) == (True, [0, 0, 0])
    play = Play(site, *options, **work, polity_adopt_on="db2")
    assert play.code == 0, play.said
    assert (active(site, "cache"), active(site, "proxy")) == ([db3], [db2])
    assert (site.shared / "starts").read_text() == starts


def test_one_run_adopts_on_the_second_host_and_another_adds_a_host_and_changes_definitions(
    site: Site, first: Play
) -> None:
    assert first.code == 0, first.said
    db1, db2, db3 = site.hosts
    for host in site.hosts:
        host.install("/etc/systemd/system/shop.service", "[Service]\nExecStart=sleep infinity\n")
    db3.do("systemctl start shop")
    pid = db3.property("shop", "MainPID")
    # With one fork, the hosts take their turns in the order of the inventory.
    options = "--forks=1", "--start-at-task=Find running services"
    work = {"polity_services": [["shop"]], "polity_jobs": [["sweep", "--at", "0 3 * * *", "true"]]}
    play = Play(site, *options, "--limit=db2,db3", **work)
    assert play.code == 0, play.said
    assert (active(site, "shop"), db3.property("shop", "MainPID")) == ([db3], pid)

    db3.do("polity pause shop")  # so that no holder gets the change first
    work = {
        "polity_services": [["shop", "--fence", "manual"]],
        "polity_jobs": [["sweep", "--at", "0 4 * * *", "true"]],
    }
    play = Play(site, *options, **work)
    assert play.code == 0, play.said
    assert (play.changed("Retry the refused services"), play.changed("Retry the refused jobs")) == (1, 1)
    for host in (db1, db2, db3):
        script = host.do("polity export")
        assert ("--fence=manual" in script, "0 4 * * *" in script) == (True, True)

    work = {"polity_services": [["shop"]], "polity_jobs": [["sweep", "--at", "0 4 * * *", "true"]]}
    db3.do("polity job add sweep --at '0 4 * * *' --retries 2 true")
    play = Play(site, *options, **work)  # the inventory has the whole definitions
    assert play.code == 0, play.said
    assert not re.search("--fence|--retries|--replace", db3.do("polity export"))
    db3.do("polity resume shop")


def test_check_mode_on_fresh_hosts_skips_only_the_migration(fresh_check: Play, first: Play) -> None:
    assert fresh_check.code == 0, fresh_check.said
    assert [*fresh_check.changes(), ("migration", "")] == first.changes()
    assert "/etc/serf/polity-node.json" in fresh_check.said
    assert "secret-path" not in fresh_check.said


def test_nothing_needs_a_release_or_a_variable(site: Site, first: Play) -> None:
    play = Play(site, "--diff", "--limit=db2", polity_services=[], polity_jobs=[])
    assert (play.code, play.changes()) == (0, []), play.said


def test_a_refused_job_shows_its_error_but_not_its_variables(site: Site, first: Play) -> None:
    job = ["broken", "--at", "0 25 * * *", "--env", "WORD=secret-path", "true"]
    play = Play(site, "--limit=db2", "--start-at-task=Add the jobs", polity_jobs=[job])
    assert (play.count("failed"), "0 25 * * *" in play.said) == ([1], True), play.said
    assert "secret-path" not in play.said


def test_check_mode_reports_the_changes_of_the_next_run(site: Site, first: Play) -> None:
    assert first.code == 0, first.said
    standby = next(host for host in site.hosts if host not in active(site, "web"))
    standby.do("systemctl stop polity-service@web polity-job@backup.timer")
    work = {"release": "2027.1", "polity_jobs": [*WORK["polity_jobs"], ["report", "--at", "@daily", "true"]]}
    check = Play(site, "--check", "--diff", **work)
    assert check.code == 0, check.said
    assert "polity-job@report.timer" in check.said
    expected = [("Add the jobs", host.name) for host in (*site.hosts, standby)]
    expected += [("Add the services", standby.name), ("migration", "")]
    assert check.changes() == sorted(expected) == Play(site, **work).changes()
    again = Play(site, "--check", "--diff", **work)
    assert (again.code, again.changes()) == (0, []), again.said


def test_own_notifications_stop_the_play_and_other_settings_do_not(new_site: Sites) -> None:
    site = prepared_site(new_site)
    db2, path = site["db2"], "/etc/polity/polity.toml"
    settings = 'rpc_auth_file = "token"\n'  # relative, so it cannot be read beside a temporary copy
    db2.install("/etc/polity/token", "secret\n", mode=0o600)
    db2.install(path, f'{settings}[notify]\nexec = "cat"\n')
    for options in (["--check"], []):
        play = Play(site, *options)
        assert (play.count("failed"), play.changes()) == ([0, 1, 0], []), play.said
        assert "already has a [notify] table" in play.said

    db2.install(path, f"{settings}# [notify]\n")
    play = Play(site, polity_services=[], polity_jobs=[])
    assert (play.code, play.changed("Configure notifications")) == (0, 3), play.said


def test_a_serf_without_a_token_stops_the_play_unless_a_variable_accepts_it(new_site: Sites) -> None:
    site = prepared_site(new_site)
    for host in site.hosts:
        host.install("/etc/serf/mine.json", json.dumps({"bind": host.address, "encrypt_key": KEY}))
    play = Play(site, polity_services=[], polity_jobs=[])
    assert (play.changes(), "has no RPC token" in play.said) == ([], True), play.said
    play = Play(site, polity_services=[], polity_jobs=[], polity_allow_no_token=True)
    assert (play.code, play.changed("Join the other nodes")) == (0, 2), play.said


def test_existing_nodes_keep_their_names_and_hosts_may_differ(new_site: Sites) -> None:
    site = prepared_site(new_site)
    db1, db2, db3 = site.hosts
    own = {"node_name": "one", "bind": "10.0.0.1", "encrypt_key": KEY}
    db1.install("/etc/serf/mine.json", json.dumps(own))
    db1.do("polity init --allow-no-token; rm /usr/local/bin/run-migration")
    db2.do(f"echo {KEY} | polity join 10.0.0.1")
    db3.do(f"mkdir -p /var/lib/serf; umask 77; echo '[\"{KEY}\"]' >/var/lib/serf/keyring")
    for host in (db2, db3):
        host.install("/etc/systemd/system/cache.service", "[Service]\nExecStart=sleep infinity\n")
    db3.do("systemctl start web")
    pid = db3.property("web", "MainPID")

    path = site.shared / "inventory.json"
    hosts = json.loads(path.read_text())["polity"]["hosts"]
    hosts["db2"]["polity_services"] = [["web"]]
    hosts["db3"]["polity_services"] = [["cache"], ["web"]]
    long_names = {f"{name}.example.org": variables for name, variables in hosts.items()}
    path.write_text(json.dumps({"polity": {"hosts": long_names}}))
    play = Play(site, release="2026.9")
    assert play.code == 0, play.said
    voters = json.loads(db1.do("polity voters --json"))["voters"]
    assert [row["node"] for row in voters] == ["db2", "db3.example.org", "one"]
    assert (active(site, "web"), db3.property("web", "MainPID")) == ([db3], pid)
    assert (active(site, "cache"), len(ran(site))) == ([db3], 1)

    # With a quorum, polity itself would allow the rename of one node.
    check = Play(site, "--check", "--diff", release="2027.1")
    assert (check.code, check.changes()) == (0, [("migration", "")]), check.said
