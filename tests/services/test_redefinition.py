"""A repeated `add` drops no option unless it has --replace, and prints what it changes."""

import json
import os
import re
import shlex
import socket
import subprocess
from pathlib import Path

import pytest

from polity_cli.cli.jobs import options as job_options
from polity_cli.cli.jobs.add import add as job_add
from polity_cli.cli.services import add as service_add
from polity_cli.jobs import admission as job_admission
from polity_cli.roles.run.slots import time_zone
from polity_cli.services.units.resources.addresses import NetworkInterfaces
from tests.setup.paper_node import paper_node

ROOT = Path(__file__).parents[2]
WEB = "service add web"
BACKUP = "job add backup --at @daily"


@pytest.fixture
def node(tmp_path):
    with paper_node(tmp_path) as made:
        yield made


def add(node, line):
    return node.add(*shlex.split(line))


def dry_run(node, line, *options):
    group, verb, *words = shlex.split(line)
    code, stdout, stderr = node.polity(group, verb, "--dry-run", *options, *words)
    return code, stdout.decode(), stderr


def refusal(node, line):
    """Return the error, and the complete command of its hint without `polity`."""
    code, stdout, _ = dry_run(node, line, "--json")
    answer = json.loads(stdout)
    assert (code, "--replace" in answer["hint"]) == (2, True), answer
    complete = answer["hint"].split("`")[1].partition("polity ")[2]
    return answer["error"], complete.replace(" --dry-run", "").replace(" --json", "")


def option_names(options):
    return re.findall(r"--[a-z-]+", options)


def differences(node, line):
    code, stdout, stderr = dry_run(node, line, "--json")
    assert code == 0, stderr
    return json.loads(stdout)["differences"]


SERVICE_OPTIONS = [
    "--role shop",
    "--ip 192.0.2.9/24",
    "--ip 192.0.2.9/24 --interface eth7",
    "--fence manual",
    "--local cache",
    "--never-paused",
    "--stop-timeout 7",
    "--restarts 2",
    "--prefer db2",
    "--lease 4",
    "--max 2",
    "--health-cmd 'test \"$HOME\" != it'",
    "--health-cmd true --health-interval 0.5",
    "--health-cmd true --health-timeout 7",
    "--health-cmd true --health-retries 7",
    "--health-cmd true --health-start-period 7",
    "--rpc-addr 127.0.0.1:1",
    "--rpc-auth-file /proc/sys/kernel/ostype",
    "--state-dir /srv/votes",
    "--namespace other",
    "--config /dev/null",
]
JOB_OPTIONS = [
    "--time-zone Pacific/Chatham",
    "--catch-up",
    "--user nobody",
    "--env A=s3cret",
    "--chdir /usr",
    "--with db",
    "--private-output",
    "--shared-output",
    "--mail-to team@example.com",
    "--retries 2 --retry-delay 7",
    "--start-within 1h",
    "--max-runtime 1.5",
    "--stop-signal INT",
    "--lease 30",
    "--check 1.5 --grace 37 --kill-grace 7",
    "--reason=-x",
    "--linger 7",
    "--rpc-auth-file /proc/sys/kernel/ostype --state-dir /srv --config /dev/null",
]
CASES = [(WEB, options, "") for options in SERVICE_OPTIONS]
CASES += [(BACKUP, options, "-- true") for options in JOB_OPTIONS]


@pytest.mark.parametrize(("command", "options"), [(service_add.add, SERVICE_OPTIONS), (job_add, JOB_OPTIONS)])
def test_the_cases_cover_every_option_of_a_definition(command, options):
    others = {"--drop", "--replace", "--timeout", "--dry-run", "--verbose", "--json", "--help"}
    others |= {"--at", "--shell", "--env-file", "--cron-environment", "--cron-umask"}
    others |= {"--rpc-addr", "--namespace"}  # not even --replace moves a job to another cluster
    names = {max(param.opts, key=len) for param in command.params if param.opts[0].startswith("-")}
    assert names - others <= set(option_names(" ".join(options)))


@pytest.mark.parametrize(("start", "options", "end"), CASES)
def test_an_omitted_option_is_refused_unless_the_command_replaces_the_definition(node, start, options, end):
    add(node, f"{start} {options} {end}")
    assert (add(node, f"{start} {options} {end}"), differences(node, f"{start} {options} {end}")) == ([], [])

    error, complete = refusal(node, f"{start} {end}")
    assert all(name in error for name in option_names(options))
    assert add(node, complete) == []

    assert differences(node, f"{start} --replace {end}")
    add(node, f"{start} --replace {end}")
    replaced = node.units()
    node.wipe()
    add(node, f"{start} {end}")
    assert node.units() == replaced


@pytest.mark.parametrize(
    ("old", "new", "complete"),
    [
        ("--ip 192.0.2.1 --ip 192.0.2.2", "--ip 192.0.2.2/24", "--ip 192.0.2.1 --ip 192.0.2.2/24"),
        ("--ip 192.0.2.1", "--ip 192.0.2.2", "--ip 192.0.2.1 --ip 192.0.2.2"),
        ("--local a --local b", "--local b.service --local c", "--local b.service --local c --local a"),
        ("--max 2 --lease 4", "--max 1", "--lease 4"),
        ("--restarts 2 --lease 4", "--restarts 0 --stop-timeout 1m", "--lease 4 --stop-timeout 60"),
        ("db --role web --lease 4", "--drop db", "--lease 4"),
        (
            "--ip 192.0.2.1 --interface a --ip 192.0.2.2 --interface b",
            "--ip 192.0.2.2",
            "--ip 192.0.2.1 --interface a --ip 192.0.2.2 --interface b",
        ),
        (
            "--ip 192.0.2.1",
            "--ip 192.0.2.2 --interface b",
            "--ip 192.0.2.1 --interface lo --ip 192.0.2.2 --interface b",
        ),
    ],
)
def test_the_complete_command_of_a_service_has_the_new_values_and_the_omitted_ones(
    node, monkeypatch, old, new, complete
):
    monkeypatch.setattr(NetworkInterfaces, "interface_for", lambda *_: socket.if_nametoindex("lo"))
    add(node, f"{WEB} {old}")
    add(node, refusal(node, f"{WEB} {new}")[1])
    assert differences(node, f"{WEB} {complete}") == []


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("", "--health-cmd 'a b'", ["added --health-cmd 'a b'"]),
        ("--lease 4", "--lease 5", ["changed --lease from 4 to 5"]),
        ("--max 2", "--max 1", ["removed --max 2"]),
        ("--ip 192.0.2.1", "--ip 192.0.2.1/24", ["changed --ip from 192.0.2.1/32 to 192.0.2.1/24"]),
        ("", "db --role web", ["changed the units from web.service to web.service db.service"]),
        ("--local /srv/a", "--local srv-a.mount", ["changed --local from /srv/a to srv-a.mount"]),
        ("--ip 192.0.2.1 --ip 192.0.2.2", "--ip 192.0.2.2 --ip 192.0.2.1", ["changed the order of --ip"]),
        ("--local a --local b", "--local b --local a", ["changed the order of --local"]),
        ("--local a --local b", "--local c --local a --local b", ["added --local c"]),
        ("--fence none", "", ["removed --fence none"]),
        ("--role web --lease 10 --max 1 --restarts 0", "", []),
        ("--namespace polity", "", ["removed --namespace polity"]),
    ],
)
def test_a_new_value_or_an_omitted_default_of_a_service_needs_nothing(node, old, new, expected):
    add(node, f"{WEB} {old}")
    assert differences(node, f"{WEB} {new}") == expected
    printed = "".join(f"\n  {line}" for line in expected)
    assert (f"would change web on this node:{printed}\n" in dry_run(node, f"{WEB} {new}")[1]) == bool(
        expected
    )


@pytest.mark.parametrize(("start", "end"), [(WEB, ""), (BACKUP, "true")])
def test_an_address_from_the_shell_counts_only_if_the_unit_would_use_another(node, monkeypatch, start, end):
    monkeypatch.setenv("SERF_RPC_ADDR", "127.0.0.1:7373")
    add(node, f"{start} {end}")
    monkeypatch.delenv("SERF_RPC_ADDR")
    assert differences(node, f"{start} {end}") == ["removed --rpc-addr 127.0.0.1:7373"]

    node.wipe()
    monkeypatch.setenv("SERF_RPC_ADDR", "127.0.0.1:1")
    add(node, f"{start} {end}")
    monkeypatch.delenv("SERF_RPC_ADDR")
    assert "omits --rpc-addr 127.0.0.1:1" in refusal(node, f"{start} {end}")[0]


def test_replace_drops_no_unit(node):
    add(node, f"{WEB} db --role web")
    code, _, stderr = dry_run(node, f"{WEB} --replace")
    assert (code, "use --drop" in stderr) == (2, True)


def test_the_export_does_not_have_replace(node):
    add(node, f"{WEB} --replace")
    assert b"--replace" not in node.polity("export")[1]


@pytest.mark.parametrize(
    ("old", "new", "complete"),
    [
        ("--user nobody --retries 2 true", "--user root true", "--retries 2 true"),
        ("--env A=1 --env B=2 true", "--env B=2 --linger 1h true", "--env B=2 --env A=1 --linger 3600 true"),
        ("--env SHELL=/bin/bash --shell a", "--shell 'b c'", "--env SHELL=/bin/bash --shell 'b c'"),
        ("--chdir /usr bin/true", "bin/false -x", "--chdir /usr /usr/bin/false -x"),
        ("--no-cron-environment --catch-up true", "--cron-environment true", "--catch-up true"),
        ("--lease 30 --catch-up true", "--grace 30 true", "--grace 30 --catch-up true"),
        ("--grace 30 --catch-up true", "--lease 30 true", "--lease 30 --catch-up true"),
        ("--retries 1 --retry-delay 1 --catch-up true", "--retries 0 true", "--retries 0 --catch-up true"),
    ],
)
def test_the_complete_command_of_a_job_has_the_new_values_and_the_omitted_ones(node, old, new, complete):
    add(node, f"{BACKUP} {old}")
    add(node, refusal(node, f"{BACKUP} {new}")[1])
    assert differences(node, f"{BACKUP} {complete}") == []


def test_no_value_of_a_variable_is_shown(node, tmp_path):
    (tmp_path / "secrets").write_text("FILED=s3cret\n")
    add(node, f"{BACKUP} --env-file {tmp_path}/secrets --env OLD=s3cret --env CHANGED=s3cret true")
    line = f"{BACKUP} --env-file {tmp_path}/secrets --env CHANGED=s3cret2 --env NEW=s3cret true"

    error, complete = refusal(node, line)
    assert ("omits --env OLD," in error, "s3cret" in repr(dry_run(node, line))) == (True, False)
    pasted = subprocess.run(["sh", "-c", f"echo {complete}"], cwd=tmp_path, capture_output=True)
    assert (bool(pasted.returncode), pasted.stdout) == (True, b"")
    assert differences(node, complete.replace("<value>", "s3cret2")) == [
        "changed the value of --env CHANGED",
        "added --env NEW",
    ]
    printed = dry_run(node, line, "--replace")[1]
    assert ("\n  removed --env OLD\n" in printed, "s3cret" in printed) == (True, False)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("true", "--at @hourly true", ["changed --at from @daily to @hourly"]),
        ("true", "--shell 'a b'", ["changed the command from true to --shell 'a b'"]),
        ("--user nobody true", "--user root true", ["changed --user from nobody to root"]),
        ("--user 0 --retries 0 true", "true", ["changed --user from 0 to root", "removed --retries 0"]),
        ("--no-cron-environment --cron-umask true", "true", []),
        ("--no-cron-environment --cron-umask true", "--replace true", []),
        ("true", "--no-cron-environment true", ["removed --cron-environment", "removed --cron-umask"]),
        ("--env A=1 true", "--env A true", []),
    ],
)
def test_a_new_value_or_a_kept_setting_of_a_job_needs_nothing(node, old, new, expected):
    add(node, f"{BACKUP} {old}")
    assert differences(node, f"{BACKUP} {new}") == expected


def test_variables_in_another_order_change_nothing(node):
    add(node, f"{BACKUP} --env B=1 --env A=2 true")
    assert add(node, f"{BACKUP} --env A=2 --env B true") == []


def test_a_job_keeps_its_time_zone_if_the_machine_gets_another(node, monkeypatch):
    monkeypatch.setattr(job_options, "zone_name", lambda: "Europe/Berlin")
    add(node, f"{BACKUP} true")
    assert differences(node, f"{BACKUP} true") == []
    monkeypatch.setattr(job_options, "zone_name", lambda: "Asia/Tokyo")
    assert "omits --time-zone Europe/Berlin" in refusal(node, f"{BACKUP} true")[0]


@pytest.mark.parametrize(
    ("set_at", "cause"), [(1, ""), (2**32, ", and /etc/localtime has changed since the job was added")]
)
def test_the_refusal_says_whether_the_machines_zone_has_changed(node, monkeypatch, tmp_path, set_at, cause):
    monkeypatch.setattr(job_options, "zone_name", lambda: "Asia/Tokyo")
    add(node, f"{BACKUP} --time-zone Europe/Berlin true")
    (zone_file := tmp_path / "localtime").touch()
    os.utime(zone_file, (set_at, set_at))
    monkeypatch.setattr(time_zone, "ZONE_FILE", str(zone_file))
    assert refusal(node, f"{BACKUP} true")[0].endswith(f"this machine's time zone is Asia/Tokyo{cause}")


def test_the_commands_of_the_readme_and_the_job_guide_can_be_run_in_order(node, monkeypatch):
    monkeypatch.setattr(job_admission, "check_command", lambda *_: None)  # the programs are not installed
    lines = []
    for page in ("README.md", "docs/guides/jobs.md"):
        lines += re.findall(
            r"^(?:\S+ )?(?:[#$] )?polity (job add .*)", (ROOT / page).read_text(), re.MULTILINE
        )
    assert len(lines) > 5
    for line in lines:
        add(node, line)
