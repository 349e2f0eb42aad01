"""The samples on three hosts, installed by the commands of the manual, do what the manual says."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from tests.real.hosts.hosts import node_json, on_all, wait_for, wait_until_together
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.page import installation
from tests.support.needs import demand

pytestmark = pytest.mark.release

NO, NO_QUORUM, NO_SERF = 3, 5, 7
# `serf monitor` also streams events, so Serf would crash if that command ended while a hook runs.
AWAIT_ERROR = """/opt/polity/bin/python -c '
from polity_cli.serf.client import SerfClient
with SerfClient() as serf:
    assert any("Failed to stream" in line for line in serf.monitor("err"))
'"""
JOB = """#!/bin/sh
echo "$POLITY_TERM $POLITY_SLOT $*" >>/var/log/jobs
"""
WEB = """#!/bin/sh
# It needs longer to end than Serf needs to leave the cluster.
trap 'sleep 4; exit 143' TERM
echo "$POLITY_TERM" >>/var/log/web
sleep 4242 &
wait
"""


def jobs(site: Site) -> list[str]:
    """Term, slot and arguments of the jobs that have run on all hosts, in the order of their terms."""
    lines = [line for host in site.hosts for line in host.read("/var/log/jobs").splitlines()]
    return sorted((line.strip() for line in lines), key=lambda line: int(line.split()[0]))


@contextmanager
def without_cron(host: Host) -> Iterator[None]:
    """Stops cron during the block. Otherwise its job would miss Serf and send mail."""
    host.do("systemctl stop cron || true")
    wait_for(lambda: host.run("pgrep -f '[r]un minutely'").returncode, 20, "cron's run to end")
    yield
    host.do("systemctl start cron || true")


@pytest.fixture
def site(site_of: Callable[[int], Site]) -> Site:
    """Three hosts whose voters are hooks, with a bootstrapped polity."""
    made = site_of(3)
    files, _, restart = installation("Serf hook").rpartition("\n")
    for host in made.hosts:
        host.do(files)
        host.install("/etc/serf/node.json", node_json(host))
        host.do(restart)
    wait_until_together(made)
    made["db2"].do("polity found --expect 3 --min-votes 2 --wait --timeout 60", timeout_s=90)
    return made


@pytest.fixture
def agents(site: Site) -> Site:
    """Like `site`, but with agents, since hooks are slow on a busy machine."""
    on_all(site, installation("Agent service"))
    wait_until_together(site)
    return site


@pytest.fixture
def cron(site: Site) -> Site:
    """Like `site`, with a job that cron runs once a minute."""
    for host in site.hosts:
        if host.run("test -x /usr/sbin/cron").returncode:
            demand("there is no cron here; `scripts/setup --all` installs it")
        host.install("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/var/log/mail\n", mode=0o755)
        host.install(
            "/usr/local/bin/run-backup", JOB.replace("/var/log/jobs", "/var/log/cron-jobs"), mode=0o755
        )
        host.do("install -m 644 /usr/share/polity/docs/samples/cron.d-backup /etc/cron.d/backup")
        # Run every minute instead of every night, and use another role than the timer.
        host.do("sed -i 's/0 3 [*] [*] [*]/* * * * */g; s/run backup/run minutely/' /etc/cron.d/backup")
    on_all(site, "systemctl start cron")
    return site


def test_with_the_serf_sample_hooks_vote(cron: Site) -> None:
    for host in cron.hosts:
        host.do("polity serf-config | diff - /etc/serf/polity.json")

    # On a busy machine hooks may answer too late, so repeat the query.
    def all_answer() -> bool:
        done = cron["db1"].run("polity voters --json")
        return done.stdout.count('"answers": true') == 3

    wait_for(all_answer, 60, "all voters to answer")
    assert "db3 holds first" in cron["db3"].do("polity elect first --wait --timeout 60", timeout_s=90)
    wait_for(lambda: cron["db1"].run("polity elect first").returncode == NO, 60, "another node to lose")


def test_commands_leave_no_error_in_the_log_of_serf(site: Site) -> None:
    host = site["db3"]
    host.do("polity elect quiet --wait --timeout 60", timeout_s=90)
    host.do(AWAIT_ERROR)
    with without_cron(host):
        host.do("systemctl stop serf")
        result = host.property("serf", "Result")
        host.do("systemctl start serf")
        wait_until_together(site)
    assert result == "success", f"{result}: {host.log()}"
    assert "Gracefully shutting down" in host.log()
    assert "Failed to stream" not in host.log()


def test_the_agent_unit_is_active_when_it_votes_and_stops_cleanly(site: Site) -> None:
    start = "systemctl enable --now polity"
    install, _, without_hook = installation("Agent service").partition(f"{start}\n")
    on_all(site, install)
    assert site["db1"].run("systemd-analyze verify polity.service").stderr == ""
    # Without Serf the agent lets the boot go on. Masking keeps the unit's Wants= from starting Serf.
    with without_cron(site["db1"]):
        site["db1"].do(f"systemctl mask --now serf; {start}")
        assert "the Serf agent is unreachable" in site["db1"].property("polity", "StatusText")
        site["db1"].do("systemctl unmask serf; systemctl start serf")
    wait_for(lambda: "voting" in site["db1"].property("polity", "StatusText"), 20, "the agent to vote")
    for host in site.hosts[1:]:
        host.do(start)
    for host in site.hosts:
        assert host.property("polity", "StatusText") == f"voting as {host.name}"
    on_all(site, without_hook)
    wait_until_together(site)
    for host in site.hosts:
        host.do("polity serf-config --agent | diff - /etc/serf/polity.json; polity doctor")
        assert "hook" not in host.do("cat /etc/serf/*.json")
    site["db2"].do("systemctl stop polity")
    assert site["db2"].property("polity", "Result") == "success"
    site["db2"].do("systemctl start polity")


def test_one_node_handles_an_event(agents: Site) -> None:
    for host in agents.hosts:
        host.install("/usr/local/bin/run-deploy", JOB, mode=0o755)
    # The commands of earlier manuals, which users have in their scripts.
    on_all(agents, "install -m 755 docs/samples/serf/on-deploy /usr/local/bin/")
    on_all(agents, "install -m 644 docs/samples/serf/deploy.json /etc/serf/")
    on_all(agents, "systemctl kill --kill-who=main --signal=HUP serf")
    on_all(agents, "rm -f /var/log/jobs")

    def units() -> str:
        return "".join(on_all(agents, "systemctl list-units --plain --no-legend 'deploy-*'"))

    def is_deployed(release: str) -> bool:
        if release in str(jobs(agents)):
            return not units()
        if not units():
            # Serf drops the event until it has reloaded its handlers, which sometimes takes seconds.
            agents["db2"].do(f"serf event -coalesce=false deploy '{release}'")
        return False

    def seen() -> str:
        return f"{jobs(agents)}\n{units()}{agents['db1'].run('polity log deploy').stdout}"

    for release in ("2026.9", "2026.48"):
        wait_for(partial(is_deployed, release), 30, f"{release} to be deployed", seen=seen)
    # A repeated release, an older one, and an invalid one.
    for release in ("2026.48", "2026.10", "'2026.49; reboot'"):
        agents["db3"].do(f"serf event -coalesce=false deploy {release}")
    wait_for(partial(is_deployed, "2027.1"), 30, "the last one to be deployed", seen=seen)
    deployed = [job.split()[1:] for job in jobs(agents)]
    assert deployed == [[name, name] for name in ("2026.9", "2026.48", "2027.1")]

    agents["db3"].do("serf event -coalesce=false deploy '3000 3f9a1c2; reboot'")
    commits = ["3001 3f9a1c2", "3002 " + "e41b7d0a" * 5]
    for release in commits:
        wait_for(partial(is_deployed, release), 30, f"{release} to be deployed", seen=seen)
    assert [job.split(maxsplit=1)[1] for job in jobs(agents)[3:]] == commits


def test_a_managed_unit_runs_on_one_node_and_moves_when_stopped(agents: Site) -> None:
    for host in agents.hosts:
        host.install("/usr/local/bin/run-web", WEB, mode=0o755)
        host.install("/usr/local/bin/check-web", "#!/bin/sh\necho $POLITY_TERM >/run/checked\n", mode=0o755)
        host.install(
            "/etc/systemd/system/web.service",
            "[Service]\nExecStart=/usr/local/bin/run-web\n[Install]\nWantedBy=multi-user.target\n",
        )
        # The sample's ten seconds are too long for a test.
        host.install("/etc/systemd/system/web.service.d/soon.conf", "[Service]\nRestartSec=1\n")
    on_all(agents, "install -Dm644 docs/samples/role.conf /etc/systemd/system/web.service.d/role.conf")
    on_all(agents, "systemctl daemon-reload; systemctl enable --now web")
    assert agents["db1"].run("systemd-analyze verify web.service").stderr == ""
    holders: list[Host] = []

    def terms() -> list[int]:
        return sorted(int(term) for host in agents.hosts for term in host.read("/var/log/web").split())

    def moved() -> bool:
        running = [host for host in agents.hosts if host.runs("web.service", "sleep 4242")]
        assert len(running) <= 1
        if running == holders[-1:]:
            return False
        holders.extend(running)
        return bool(running)

    def seen() -> str:
        return "\n".join(host.log() for host in agents.hosts)

    wait_for(moved, 30, "one node to run it", seen=seen)
    assert all(host.property("web", "ActiveState") == "active" for host in agents.hosts)
    first = holders[-1]
    wait_for(lambda: first.read("/run/checked"), 30, "a health check", seen=seen)
    assert [host for host in agents.hosts if host.read("/run/checked")] == [first]
    first.do("systemctl stop web")
    assert (first.property("web", "ActiveState"), first.property("web", "Result")) == ("inactive", "success")
    wait_for(moved, 20, "another node to run it", seen=seen)
    assert "stopped by SIGTERM" in first.do("polity log web")
    # A shutdown respects the order of units, so the role is given back before Serf stops.
    first.do("systemctl start web")
    second = holders[-1]
    with without_cron(second):
        second.do("systemctl start shutdown.target")
        states = [second.property(unit, "ActiveState") for unit in ("serf", "polity", "web")]
        assert states == ["inactive"] * 3, states
        assert "could not release" not in second.log()
        wait_for(moved, 20, "another node to run it while one is shut down", seen=seen)
        second.do("systemctl stop shutdown.target; systemctl start serf polity web")
    assert all(host.property("web", "NRestarts") == "0" for host in agents.hosts), seen()
    # systemd kills the command together with polity, and restarts polity.
    third = holders[-1]
    count = len(terms())
    third.do("systemctl kill --signal=KILL --kill-who=main web")
    wait_for(lambda: not third.runs("web.service", "sleep 4242"), 5, "the command to be killed")
    wait_for(lambda: len(terms()) > count, 20, "the command to run again", seen=seen)
    wait_for(lambda: third.property("web", "NRestarts") == "1", 20, "polity to be started again")
    on_all(agents, "systemctl disable --now web")
    assert len(terms()) == 4


@pytest.mark.alone
def test_the_cron_line_runs_on_one_node_each_minute_and_sends_no_mail(cron: Site) -> None:
    def slots() -> list[str]:
        lines = [line for host in cron.hosts for line in host.read("/var/log/cron-jobs").splitlines()]
        return [line.split()[1] for line in lines]

    wait_for(slots, 70, "cron to run it", seen=lambda: "\n".join(host.log() for host in cron.hosts))
    on_all(cron, "systemctl stop cron")
    # Let the jobs of the last minute end.
    wait_for(lambda: not any(on_all(cron, "pgrep -f '[r]un minutely' || true")), 20, "all runs to end")
    ran = slots()
    assert all(re.fullmatch(r"[\d-]+T[\d:]+Z", slot) for slot in ran)
    assert len(ran) == len(set(ran)) >= 1
    assert [host.read("/var/log/mail") for host in cron.hosts] == ["", "", ""]


def test_the_timer_runs_its_job_once_even_if_nodes_catch_up_later(agents: Site) -> None:
    db1, *others = agents.hosts
    for host in agents.hosts:
        host.install("/usr/local/bin/run-backup", JOB, mode=0o755)
        # The sample's minutes are too long for a test.
        host.install("/etc/systemd/system/backup.service.d/soon.conf", "[Service]\nRestartSec=1\n")
        host.do("systemctl stop cron || true; rm -f /etc/cron.d/backup")
        host.do("touch -d '2 days ago' /var/lib/systemd/timers/stamp-backup.timer")
    on_all(agents, "rm -f /var/log/jobs")
    install = installation("systemd timer")
    on_all(agents, "systemctl stop polity serf")
    db1.do(install)  # the host was off at three, so the job starts at once
    assert db1.run("systemd-analyze verify backup.service backup.timer").stderr == ""

    def ended_with(code: int) -> Callable[[], bool]:
        return lambda: db1.property("backup", "ExecMainStatus") == str(code)

    def is_over(host: Host) -> Callable[[], bool]:
        return lambda: host.property("backup", "ActiveState") == "inactive"

    wait_for(ended_with(NO_SERF), 30, "it to miss Serf", seen=db1.log)
    db1.do("systemctl start serf polity")
    wait_for(ended_with(NO_QUORUM), 60, "it to miss a quorum", seen=db1.log)
    assert jobs(agents) == []
    for host in others:
        host.do("systemctl start serf polity")
    wait_for(partial(jobs, agents), 60, "the job to be done", seen=db1.log)
    for host in others:
        host.do(install)
    on_all(agents, "systemctl start backup")
    for host in agents.hosts:
        wait_for(is_over(host), 30, "the unit to end", seen=host.log)
    (job,) = jobs(agents)
    assert job.split()[1].endswith("T03:00Z")
    assert all(host.property("backup", "Result") == "success" for host in agents.hosts)
    # The next run is at three.
    assert "03:00:00" in db1.property("backup.timer", "NextElapseUSecRealtime")
