"""`polity export`: its script goes through a real shell, and then through the real `add` commands."""

import json
import os
import shutil
import subprocess
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from polity_cli.cli.jobs.add import add as job_add
from polity_cli.cli.services.add import add as service_add
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadInput
from polity_cli.setup.export import AddCommand, script
from tests.setup.paper_node import paper_node
from tests.support.needs import demand
from tests.support.shapes import mismatches

RECORDER = """#!/bin/sh
cat >/dev/null
env -0 >"$0.env.$(cat "$0.calls" | wc -c)"
printf '%s\\0' "$#" "$@" >>"$0.calls"
test -z "${POLITY_NAMESPACE-}" && test "$3" != --role=broken
"""
SHELLS = [shell for shell in ("/bin/sh", shutil.which("bash")) if shell]
TRAPS = ["'", '"', "%", "%H", "$", "$HOME", "$(id)", "`id`", "\\", "\\x41", "\n", "\r", "\t", " ", "-", "--"]
TRAPS += ["#", ";", "=", "~", "*", "!", ")", "ü", "日本", "\x1b", "\x01", "\u2028", "\udc81", "\udcff", "a"]
TEXT = st.lists(st.sampled_from(TRAPS), max_size=5).map("".join)
WORD = TEXT.map("x{}".format)
SECONDS = st.sampled_from(["5", "30", "0.25", "2m", "1h", "7.000000001"])


def is_role(name):
    try:
        return check_role(name) == name
    except BadInput:
        return False


ROLE = st.lists(st.sampled_from([trap for trap in TRAPS if trap.isprintable()]), max_size=3).map("".join)
ROLE = ROLE.filter(lambda name: is_role(f"{name}1"))
LOCATION = {
    "--namespace": st.sampled_from(["polity", "-x", "a.b"]),
    "--state-dir": WORD.map("/var/lib/{}".format),
    "--rpc-addr": st.sampled_from(["127.0.0.1:7474", "[::1]:7373"]),
    "--config": st.just(os.devnull),
    "--rpc-auth-file": st.just("/proc/sys/kernel/ostype"),
}
OF_SERVICES = {
    "--lease": st.sampled_from(["3", "10", "1m"]),
    "--stop-timeout": SECONDS,
    "--restarts": st.sampled_from(["0", "3"]),
    "--local": WORD,
    "--prefer": st.sampled_from(["db1", "-n'ü"]),
    **LOCATION,
}
OF_CHECKS = {
    "--health-interval": SECONDS,
    "--health-timeout": SECONDS,
    "--health-start-period": SECONDS,
    "--health-retries": st.sampled_from(["1", "3"]),
}
OF_JOBS = {
    "--time-zone": st.sampled_from(["UTC", "Etc/UTC", "Europe/Berlin"]),
    "--user": st.sampled_from(["root", "0", "nobody"]),
    "--retries": st.sampled_from(["1", "9"]),
    "--start-within": st.sampled_from(["1h", "90"]),
    "--max-runtime": SECONDS,
    "--stop-signal": st.sampled_from(["INT", "sigquit", "15"]),
    "--linger": st.sampled_from(["0", "90"]),
    "--with": ROLE.map("{}s1".format),
    "--reason": TEXT.filter(str.isprintable),
    **LOCATION,
}
BOUNDS = [[], ["--lease=20"], ["--check=2", "--grace=1m", "--kill-grace=100.5"]]


def options(table):
    chosen = st.fixed_dictionaries({}, optional=table)
    return chosen.map(lambda values: [f"{name}={value}" for name, value in values.items()])


@st.composite
def service_lines(draw, number):
    names = st.sampled_from(["web{}", "-a{}", "pg@15-m{}", "a\\x2db{}", "x:y{}.service", "srv-d{}.mount"])
    units = [name.format(number) for name in draw(st.lists(names, max_size=3, unique=True))]
    ips = st.sampled_from(["192.0.2.1{}/24", "203.0.113.{}", "2001:DB8:0::{}/64"])
    addresses = draw(st.lists(ips, min_size=0 if units else 1, max_size=2, unique=True))
    words = [f"--ip={address.format(number)}" for address in addresses]
    interfaces = draw(st.sampled_from([0, 1, len(addresses)])) if addresses else 0
    words += [f"--interface={interface}" for interface in ["-e'0", "eth$1"][:interfaces]]
    has_mount = any(unit.endswith(".mount") for unit in units)
    if has_mount or draw(st.booleans()):
        words.append(f"--fence={draw(st.sampled_from(['none', 'manual', 'watchdog']))}")
    if not (addresses or has_mount) and draw(st.booleans()):
        words.append("--max=2")
    if draw(st.booleans()):
        words.append(f"--role={draw(ROLE)}s{number}")
    if draw(st.booleans()):
        words += [f"--health-cmd={draw(TEXT)}x{draw(TEXT)}", *draw(options(OF_CHECKS))]
    words += draw(st.sampled_from([[], ["--never-paused"]]))
    return ["service", "add", *words, *draw(options(OF_SERVICES)), "--", *units]


@st.composite
def job_lines(draw, number):
    words = [f"--at={draw(st.sampled_from(['0 3 * * *', '@daily', '*/5  1-3 * * mon']))}"]
    words += [*draw(options(OF_JOBS)), *draw(st.sampled_from(BOUNDS))]
    if any(word.startswith("--retries=") for word in words):
        words += draw(options({"--retry-delay": SECONDS}))
    words += draw(st.sampled_from([[], ["--private-output"], ["--shared-output"]]))
    words += draw(st.sampled_from([[], ["--mail-to="], ["--mail-to=a%b@example.com,ops"]]))
    words += draw(st.sampled_from([[], ["--catch-up"]]))
    words += draw(st.sampled_from([[], ["--cron-environment"], ["--no-cron-environment"]]))
    words += draw(st.sampled_from([[], ["--cron-umask"], ["--no-cron-umask"]]))
    words += [f"--env={name}={draw(TEXT)}" for name in draw(st.lists(st.sampled_from("AB_"), max_size=3))]
    words += draw(st.sampled_from([[], ["--env=SHELL=/bin/bash"]]))
    words += draw(st.sampled_from([[], ["--chdir=/usr/../usr/"]]))
    command = [draw(st.sampled_from(["true", "/bin/echo"])), *draw(st.lists(TEXT, max_size=3))]
    if draw(st.booleans()):
        words.append(f"--shell={draw(TEXT)}x{draw(TEXT)}")
        command = []
    return ["job", "add", *words, "--", f"{draw(ROLE)}j{number}", *command]


@pytest.fixture(scope="module")
def recorder(tmp_path_factory):
    path = tmp_path_factory.mktemp("bin") / "polity"
    path.write_text(RECORDER)
    path.chmod(0o755)
    return path


@pytest.fixture
def node(tmp_path):
    with paper_node(tmp_path) as made:
        yield made


def run(text, recorder, shell="/bin/sh"):
    """Pipe a script into a shell. Returns the result, and the arguments of each call of polity."""
    record = recorder.with_suffix(".calls")
    record.write_bytes(b"")
    env = {"PATH": f"{recorder.parent}:/usr/bin:/bin", "POLITY_NAMESPACE": "another"}
    done = subprocess.run([shell], input=text, env=env, cwd=recorder.parent, capture_output=True)
    words = record.read_bytes().split(b"\0")[:-1]
    calls, offset = [], 0
    while words:
        end = int(words[0]) + 1
        call = RecordedCall(map(os.fsdecode, words[1:end]))
        assignments = os.fsdecode(recorder.with_suffix(f".env.{offset}").read_bytes()).split("\0")
        call.variables = dict(text.split("=", 1) for text in assignments if text.startswith("POLITY_"))
        calls.append(call)
        offset += sum(len(word) + 1 for word in words[:end])
        words = words[end:]
    return done, calls


class RecordedCall(list):
    """The arguments of a call of polity. `variables` has polity's part of its environment."""


def repeat(node, call):
    with mock.patch.dict(os.environ, call.variables):
        return node.add(*call)


@pytest.mark.slow
@settings(max_examples=settings().max_examples // 4)
@given(lines=st.tuples(service_lines(1), service_lines(2), job_lines(1), job_lines(2)))
def test_an_export_changes_nothing_locally_and_gives_a_new_node_the_same_units(
    lines, recorder, tmp_path_factory
):
    with paper_node(tmp_path_factory.mktemp("node")) as node:
        for line in lines:
            node.add(*line)
        units = node.units()
        compared = node.options()
        done, calls = run(node.polity("export")[1], recorder)
        assert (done.returncode, done.stderr, len(calls)) == (0, b"", len(lines))
        assert [repeat(node, call) for call in calls] == [[]] * len(lines)
        node.wipe()
        for call in calls:
            repeat(node, call)
        assert node.units() == units
        assert node.options() == compared


@pytest.mark.parametrize("shell", SHELLS)
def test_the_values_of_a_job_reach_a_new_node_outside_the_command_line(node, recorder, shell):
    env = ["--env=A=first", f"--env=A=s3cret{''.join(TRAPS)}", "--env=B=", "--env=SHELL=/bin/bash"]
    node.add("job", "add", "dump", "--at=@daily", *env, "--shell=true")
    units = node.units()
    done, (call,) = run(node.polity("export")[1], recorder, shell)
    assert (done.returncode, done.stderr, "s3cret" in " ".join(call)) == (0, b"", False)
    node.wipe()
    repeat(node, call)
    assert node.units() == units


def test_the_generated_commands_include_every_option():
    with open(__file__, encoding="utf-8") as file:
        generators = file.read().partition("@pytest.fixture")[0]
    names = {name for command in (service_add, job_add) for param in command.params for name in param.opts}
    not_stored = {"--json", "--dry-run", "--timeout", "--drop", "--replace", "--verbose", "--env-file"}
    assert [name for name in names - not_stored if name.startswith("--") and name not in generators] == []


@pytest.mark.slow
@pytest.mark.parametrize("shell", SHELLS)
@settings(max_examples=settings().max_examples // 4)
@given(words=st.lists(TEXT | TEXT.map("--x={}".format), min_size=8, max_size=12), role=TEXT, note=TEXT)
def test_arbitrary_text_is_quoted_safely_in_the_script(shell, recorder, words, role, note):
    text = script([AddCommand(role, ["polity", *words])], [f"{note}\npolity from a comment \\"])
    assert text.replace("\n", "").isprintable()
    done, calls = run(text.encode(), recorder, shell)
    assert (done.returncode, done.stdout, done.stderr, calls) == (0, b"", b"", [words])


def lines_for(*roles):
    return [AddCommand(role, ["polity", "service", "add", f"--role={role}"]) for role in roles]


@pytest.mark.parametrize("shell", SHELLS)
def test_a_command_that_fails_or_reads_stdin_does_not_stop_the_others(recorder, shell):
    done, calls = run(script(lines_for("a", "broken", "c"), []).encode(), recorder, shell)
    assert (done.returncode, len(calls)) == (1, 3)
    assert b"has failed for: broken\n" in done.stderr


def test_a_script_that_is_cut_short_does_nothing_and_fails(recorder):
    text = script(lines_for("a", "b)"), ["a note"]).encode()
    ends = [end for end in range(text.index(b"(") + 1, len(text)) if text[end - 1] in b"\n()'="]
    for end in ends:
        done, calls = run(text[:end], recorder)
        assert (bool(done.returncode), calls) == (True, []), text[:end]


def test_shellcheck_accepts_the_script():
    demand(None if shutil.which("shellcheck") else "there is no shellcheck")
    text = script(lines_for("a b", "\x1b"), ["a note"])
    subprocess.run(["shellcheck", "--severity=warning", "-"], input=text, text=True, check=True)


def test_the_settings_of_the_token_are_not_listed_for_copying(node, tmp_path, monkeypatch):
    (config := tmp_path / "polity.toml").write_text('rpc_user = "root"\nrpc_auth_file = "rpc-token"\n')
    monkeypatch.setenv("POLITY_CONFIG", str(config))
    assert str(config) not in node.polity("export")[2]


def test_settings_that_are_not_exported_are_listed_without_their_values(node, tmp_path, monkeypatch):
    config = tmp_path / "polity.toml"
    config.write_text('[notify]\nurl = "http://127.0.0.1/secret"\n[roles.web]\nonly_if = "secret"\n')
    node.add("service", "add", "web", "--ip=192.0.2.9", "--interface=eth1", f"--config={config}")
    node.add("job", "add", "dump", "--at=@daily", "--time-zone=UTC", "--", "true")
    node.properties["web.service"] = {
        "FragmentPath": "/etc/systemd/system/web.service",
        "DropInPaths": "/lib/systemd/system/web.service.d/vendor.conf /run/systemd/system/service.d/all.conf",
        "EnvironmentFiles": f"{config} (ignore_errors=yes) /nowhere (ignore_errors=yes)",
    }
    files = {
        "polity-job@dump.service.d/own.conf": "[Service]\nEnvironment=KEY=secret\n",
        "polity-job@other.service": "[Service]\nExecStart=/bin/secret\n",
        "polity-service@other.service": "[Service]\nExecStart=/bin/secret\n",
        "old.service.d/role.conf": "[Service]\nExecStart=/usr/bin/polity run old -- secret\n",
    }
    for name, text in files.items():
        (node.folder / name).parent.mkdir(exist_ok=True)
        (node.folder / name).write_text(text)
    with open(node.folder / "polity-job@dump.timer", "a") as timer:
        timer.write("[Timer]\nRandomizedDelaySec=5\n")

    code, stdout, stderr = node.polity("export")
    expected = [
        *(f"{node.folder}/{name}: " for name in files),
        "/etc/systemd/system/web.service: the unit",
        "/run/systemd/system/service.d/all.conf: a drop-in, for web",
        f"{config}: an environment file",
        f"{config}: [notify], [roles.web]",
        "polity-job@dump.timer: manual changes",
        "web uses --config, --interface",
        "the timer of dump is stopped",
        "the supervisor of web is stopped",
    ]
    for output in (stdout.decode(), stderr):
        assert [text for text in expected if text not in output] == []
        assert [text for text in ("secret", "vendor", "zz-polity", "nowhere") if text in output] == []
        assert output.count("manual changes") == 1
    answer = json.loads(node.polity("export", "--json")[1])
    assert (code, answer["roles"], answer["script"]) == (0, ["web", "dump"], stdout.decode())
    assert not mismatches(answer)


def test_a_node_without_services_or_jobs_says_so(node, recorder):
    code, stdout, stderr = node.polity("export")
    done, calls = run(stdout, recorder)
    assert (code, done.returncode, calls) == (0, 0, [])
    assert "no services or jobs" in stderr
