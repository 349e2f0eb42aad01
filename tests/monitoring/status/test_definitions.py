"""The `differs` warning, from the `add` commands of two nodes through their units and reports."""

import shlex

import pytest

from polity_cli.cli.jobs.add import add as job_add
from polity_cli.cli.services.add import add as service_add
from polity_cli.core.wire.report import WorkReport, described, options_of
from polity_cli.jobs.inventory import report_of
from polity_cli.jobs.schedulers.choice import TIMERS
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from tests.monitoring.status.evidence import ADDED, MANAGED_SERVICE, judged, node
from tests.monitoring.status.facts import NOW, held, job, service
from tests.setup.paper_node import paper_node

WEB = "service add web --role web"
BACKUP = "job add backup --at '0 3 * * *' --time-zone UTC"
MANY = " ".join(f"--env V{number}=a" for number in range(100))


@pytest.fixture
def reported(tmp_path):
    """Return what a node reports after this line."""

    def report(line):
        paper.wipe()
        paper.add(*shlex.split(line))
        for units in JobUnits.all():
            work = report_of(TIMERS, units.definition())._replace(failure="", scheduled_at=NOW - 10**6)
        for managed_service in ManagedService.all():
            options = described(SupervisorCommand.of(managed_service.command()).shared_options())
            definition = managed_service.definition()
            work = MANAGED_SERVICE._replace(
                members=definition.resources, prefer=definition.prefer or "", options=options
            )
        return WorkReport.of(work.data())

    with paper_node(tmp_path) as paper:
        yield report


def warnings(*works):
    facts = job() if works[0].kind == "job" else service(held("db1"), waiting=["db2"])
    problems = judged([facts], *map(node, works)).problems
    return [problem.text for problem in problems if problem.kind == "differs"]


@pytest.mark.parametrize(
    ("line", "one", "other", "text"),
    [
        (WEB, "--restarts 2", "", "--restarts 2 on db1, but unset on db2"),
        (WEB, "--stop-timeout 1.5", "--stop-timeout 2.5", "--stop-timeout 1.5 on db1, but 2.5 on db2"),
        (WEB, "--health-cmd secret", "", "--health-cmd variant 1 on db1, but unset on db2"),
        (WEB, "--health-cmd secret", "--health-cmd b", "--health-cmd variant 1 on db1, but variant 2 on db2"),
        (f"{WEB} --health-cmd a", "", "--health-retries 1", "--health-retries unset on db1, but 1 on db2"),
        (WEB, "", "db", "members web.service on db1, but web.service db.service on db2"),
        (BACKUP, "echo secret", "echo b", "command variant 1 on db1, but variant 2 on db2"),
        (BACKUP, "echo a b", "echo 'a b'", "command variant 1 on db1, but variant 2 on db2"),
        (BACKUP, "--user nobody true", "true", "--user nobody on db1, but unset on db2"),
        (BACKUP, "--private-output true", "true", "--private-output set on db1, but unset on db2"),
        (BACKUP, "--catch-up true", "true", "--catch-up set on db1, but unset on db2"),
        (BACKUP, "--linger 1h true", "--linger 7 true", "--linger 3600 on db1, but 7 on db2"),
        (BACKUP, "--shell 'a secret'", "--shell b", "command variant 1 on db1, but variant 2 on db2"),
        (BACKUP, "--env A=secret true", "--env A= true", "--env A variant 1 on db1, but variant 2 on db2"),
        (BACKUP, "--chdir /usr true", "true", "--chdir variant 1 on db1, but unset on db2"),
        (BACKUP, "--with db true", "true", "--with db on db1, but unset on db2"),
        (BACKUP, f"{MANY} true", f"{MANY} --env V99=b true", "--env variant 1 on db1, but variant 2 on db2"),
        (WEB, "--prefer db1", "--prefer db2", "--prefer db1 on db1, but db2 on db2"),
    ],
)
def test_a_difference_is_reported(reported, line, one, other, text):
    works = [reported(f"{line} {one}"), reported(f"{line} {other}")]
    assert warnings(*works) == [f"{works[0].role} is configured differently on different nodes: {text}"]
    assert "secret" not in str(works)


@pytest.mark.parametrize(
    ("line", "one", "other"),
    [
        (WEB, "--stop-timeout 1m --restarts 0", "--stop-timeout 60.0 --fence none"),
        (WEB, "--ip 192.0.2.9 --ip 2001:DB8:0::1/64", "--ip 2001:db8::1/64 --ip 192.0.2.9/32"),
        (f"{WEB} --ip 192.0.2.9", "--interface eth0", "--interface ens3"),
        (WEB, "--state-dir /a --config /dev/null --rpc-addr localhost:7373", "--namespace polity"),
        (BACKUP, "--state-dir /a --config /dev/null --rpc-addr localhost:7373 true", "true"),
        (WEB, "--prefer DB2", "--prefer db2"),
        (BACKUP, "--user 0 --stop-signal TERM true", "true"),
        (BACKUP, "--user 65534 --stop-signal 2 true", "--stop-signal sigint --user nobody true"),
        (BACKUP, "--max-runtime 1h true", "--max-runtime 3600.0 true"),
        (BACKUP, "--env A=0 --env A=1 --env B=2 true", "--env B=2 --env A=1 true"),
        (BACKUP, "--chdir /usr/ --shell true", "--chdir /usr -- /bin/sh -c true"),
        (BACKUP, "--no-cron-environment true", "true"),
    ],
)
def test_another_spelling_or_a_node_specific_value_is_not_a_difference(reported, line, one, other):
    assert warnings(reported(f"{line} {one}"), reported(f"{line} {other}")) == []


@pytest.mark.parametrize(
    ("command", "line", "end"),
    [(service_add, f"{WEB} --health-cmd true", ""), (job_add, f"{BACKUP} --retries 1", "true")],
)
def test_an_explicit_default_does_not_differ_from_an_omitted_option(reported, command, line, end):
    plain = reported(f"{line} {end}")
    defaults = {param.opts[0]: param.default for param in command.params if param.opts[0] not in line}
    given = [f"{name}='{value}'" for name, value in defaults.items() if type(value) in (str, int, float)]
    assert len(given) > 5
    assert warnings(plain, reported(f"{line} {' '.join(given)} {end}")) == []


def test_an_option_of_a_later_version_is_compared_without_showing_its_value(reported):
    reported(f"{BACKUP} true")
    definition = JobUnits.of("backup").definition()
    jobs = [report_of(TIMERS, definition._replace(options={"pin": value})) for value in ("4711", "0815")]
    lines = [SupervisorCommand(["polity"], [f"--pin={value}"], ["web.service"]) for value in ("4711", "0815")]
    services = [MANAGED_SERVICE._replace(options=described(line.shared_options())) for line in lines]
    for works in (jobs, services):
        assert warnings(*works)[0].endswith(": --pin variant 1 on db1, but variant 2 on db2")
        assert options_of(works[0])["--pin"].text == ""


def test_options_are_not_compared_for_a_node_that_reports_none(reported):
    assert warnings(reported(f"{WEB} --health-cmd true"), MANAGED_SERVICE) == []
    new = [reported(f"{BACKUP} --retries {retries} true") for retries in (1, 2)]
    assert warnings(new[0], ADDED) == []
    assert warnings(new[0], ADDED, new[1]) == [
        "backup is configured differently on different nodes: --retries 1 on db1, but 2 on db3"
    ]


def test_schedule_and_option_differences_are_reported_as_one_problem(reported):
    (text,) = warnings(reported(f"{BACKUP} true"), reported(f"{BACKUP} false")._replace(line="0 2 * * *"))
    assert "command variant 1" in text
    assert "different schedules for backup" in text


def test_zones_differ_only_if_their_times_do(reported):
    berlin, paris, london = (
        reported(f"{BACKUP} true")._replace(zone=f"Europe/{city}") for city in ("Berlin", "Paris", "London")
    )
    assert warnings(berlin, paris) == []
    assert "in Europe/London" in warnings(berlin, london)[0]


def test_a_variable_is_compared_by_its_short_hash(reported):
    one, same, other = (reported(f"{BACKUP} --env A={value} true") for value in (1, 1, 2))
    assert len(options_of(one)["--env A"].digest) == 2
    assert warnings(one, same) == []
    assert warnings(one, other)[0].endswith("--env A variant 1 on db1, but variant 2 on db2")


def test_the_hash_of_an_option_never_changes():
    """Nodes of different versions compare it."""
    entries = described({"--retries": ["2"], "command": ["a", "\udcff"]})
    assert entries == ("--retries=363cbc74 2", "command=87260bbf ")


@pytest.mark.parametrize(("option", "seconds"), [("", 0), ("--start-within 2h", 7200)])
def test_an_added_job_reports_how_late_it_may_start(reported, option, seconds):
    assert reported(f"{BACKUP} {option} -- true").start_within_s == seconds


def test_the_owner_of_a_crontab_is_not_compared_with_the_user_of_a_timer(reported):
    timer = reported(f"{BACKUP} --user nobody true")
    assert warnings(timer, reported(f"{BACKUP} true")._replace(user="ops")) == []
    assert warnings(timer, reported(f"{BACKUP} --user daemon true")._replace(user="root")) != []
