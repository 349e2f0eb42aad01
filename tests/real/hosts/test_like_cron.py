"""A job in a crontab does what the same line does under Debian's cron, on a real host."""

import json
import shlex

import pytest

from tests.real.hosts.election_guide import install
from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import Site, obstacle
from tests.real.hosts.users_serf import HOME, SERF_ENV, as_ops, start_serf
from tests.support.needs import demand

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

VARIABLES = f"PATH={HOME}/bin:/usr/bin:/bin\nSTAGE = ' live '\n"
PROBE = r"""#!/bin/sh
name=$1; shift
[ ! -e $name.seen ] || exit 0
setsid -f sh -c "echo \$\$ >$name.daemon; exec sleep 999" </dev/null >/dev/null 2>&1
{ printf 'argument %s\n' "$@"; echo "directory $PWD"; echo "umask $(umask)"; } >$name.new
{ echo "input $(cat)"; env; } >>$name.new
mv $name.new $name.seen
"""
LINES = ["probe {} 'two words' ~ $STAGE", "cd bin/.. && X=1 probe {} $((1 + 1)) 2>&1 </etc/hostname"]
APPLIED_VARIABLES = f"""PATH={HOME}/bin:/bin
A = $HOME ~ 50% \\% # kept\t
B=' quoted '
C="'twice'"
EMPTY=""
LOGNAME=other
"""
APPLIED_LINES = [r"probe {} $(date +\%Y) 'a\\b' 'c\d' '\\\%' $A # why", "probe {} ~ {{1,2}} $0 <<<input"]
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@pytest.fixture(scope="module")
def host():
    demand(obstacle())
    with Site(1) as site:
        (host,) = site.hosts
        install(host)
        start_serf(host)
        host.install(f"{HOME}/bin/probe", PROBE, mode=0o755)
        host.do(as_ops(f"{SERF_ENV} polity agent --install; polity found --expect 1 --wait"))
        append(host, VARIABLES)
        yield host


def append(host, text):
    host.do(as_ops(f"{{ crontab -l; printf %s {shlex.quote(text)}; }} | crontab -"))


def seen(host, name):
    wait_for(lambda: host.run(f"test -s {HOME}/{name}.seen").returncode == 0, 150, name, seen=host.log)
    return set(host.read(f"{HOME}/{name}.seen").splitlines())


def has_daemon(host, name):
    return host.run(f"grep -q '^State:.[^Z]' /proc/$(cat {HOME}/{name}.daemon)/status").returncode == 0


def test_a_job_differs_from_its_line_under_cron_only_as_the_manual_says(host):
    for number, line in enumerate(LINES):
        append(host, f"* * * * * {line.format(f'cron{number}')}\n")
        script = shlex.quote(line.format(f"job{number}"))
        added = host.do(
            as_ops(f"polity job add job{number} --at '0/1 * * * *' --linger 1h --shell {script} 2>&1")
        )
        assert "warning" not in added

    for number in range(len(LINES)):
        plain, job = seen(host, f"cron{number}"), seen(host, f"job{number}")
        path = f"PATH={HOME}/bin:/usr/bin:/bin"
        assert plain - job == {path}
        assert {line for line in job - plain if not line.startswith("POLITY_")} == {
            f"{path}:{SYSTEM_PATH}",
            "CRON_TZ=UTC",
        }
        remove = as_ops(f"polity job remove job{number}")
        wait_for(lambda remove=remove: host.run(remove).returncode == 0, 60, "the end of the run")
        assert (has_daemon(host, f"cron{number}"), has_daemon(host, f"job{number}")) == (True, True)
    assert host.run("cat /run/shared/mail").stdout == ""


def test_an_applied_file_runs_as_the_same_file_does_under_cron(host):
    host.do(as_ops("mkdir elsewhere"))

    def table(prefix):
        entries = [
            f"# polity: {prefix}{number}\n*\t* * * *  {line.format(f'{prefix}{number}')}\n"
            for number, line in enumerate(APPLIED_LINES)
        ]
        return f"{APPLIED_VARIABLES}{entries[0]}SHELL=/bin/bash\nHOME={HOME}/elsewhere\n{entries[1]}"

    host.install(f"{HOME}/jobs.cron", table("applied"))
    assert host.do(as_ops("polity job apply jobs.cron 2>&1")) == "applied0: added\napplied1: added\n"
    before = host.do(as_ops("crontab -l"))
    append(host, table("plain"))
    for name in ("{}0", "elsewhere/{}1"):
        plain, job = seen(host, name.format("plain")), seen(host, name.format("applied"))
        assert plain - job == set()
        assert {line for line in job - plain if not line.startswith("POLITY_")} == {"CRON_TZ=UTC"}
        assert has_daemon(host, name.format("applied"))
    host.do(as_ops(f"printf %s {shlex.quote(before)} | crontab -"))
    for role in ("applied0", "applied1"):
        host.do(as_ops(f"polity job remove --interrupt {role}"))


def test_a_background_process_is_still_stopped_but_not_the_daemon_beside_it(host):
    script = "probe mixed; nohup sleep 998 >/dev/null 2>&1 &"
    host.do(as_ops(f"polity job add mixed --at @yearly --max-runtime 3 --shell '{script}'"))
    assert host.run(as_ops("polity job run mixed")).returncode == 121
    assert (has_daemon(host, "mixed"), host.run("pgrep -fx 'sleep 998'").returncode) == (True, 1)
    host.do(as_ops("polity job remove mixed"))


@pytest.mark.parametrize("ending", ["exit", "recall"])
def test_a_run_lasts_while_a_step_cannot_be_stopped(host, ending):
    host.do(f"cp /usr/bin/setpriv {HOME}/as-root; chmod 4755 {HOME}/as-root")
    role = f"stuck-{ending}"
    options = "--at @yearly --max-runtime 1 --kill-grace 1 --check 1 --grace 8"
    host.do(as_ops(f"polity job add {role} {options} --shell './as-root --reuid 0 sleep 997; true'"))
    host.do(as_ops(f"setsid -f sh -c 'polity job run {role}; echo $? >{role}.code' >{role}.log 2>&1"))

    def is_reported():
        return f"{role} cannot run again" in host.run(as_ops("polity status")).stdout

    wait_for(is_reported, 60, "the error", seen=lambda: host.read(f"{HOME}/{role}.log"))
    host.do("sleep 13")  # longer than the lease
    assert is_reported()
    host.do(as_ops(f"polity recall {role}") if ending == "recall" else "pkill -fx 'sleep 997'")
    wait_for(lambda: host.run(f"test -s {HOME}/{role}.code").returncode == 0, 60, "the end of the run")
    assert host.read(f"{HOME}/{role}.code") == ("122\n" if ending == "recall" else "124\n")
    assert "watchdog" not in host.read(f"{HOME}/{role}.log")
    host.run("pkill -fx 'sleep 997'")
    host.do(as_ops(f"polity job remove {role}"))


def test_a_job_of_another_user_gets_no_variable_of_roots_crontab(host):
    stored = {
        "args": [
            "--at=@yearly",
            "--time-zone=UTC",
            "--user=ops",
            "--since=1",
            "--env=OWN",
            "--",
            "other",
            "env",
        ],
        "env": ["OWN=1"],
    }
    host.install("/var/root/.local/state/polity/jobs/db1/other/job.json", json.dumps(stored))
    variables = f"{SERF_ENV} POLITY_RPC_USER=ops HOME=/var/root PATH=/var/root/bin:/bin PASSWORD=s3cret"
    output = host.do(f"env {variables} /opt/polity/bin/polity job from-cron other --report /run/report")
    assert {"OWN=1", f"PATH={SYSTEM_PATH}", "POLITY_ROLE=other", f"HOME={HOME}"} <= set(output.splitlines())
    assert ("s3cret" in output, "SERF_RPC" in output) == (False, False)
