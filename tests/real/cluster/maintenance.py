"""Services and jobs on real agents, for the tests of drains and pauses."""

import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

from polity_cli.devcluster import wait_for
from tests.real.cluster.runs import running
from tests.real.cluster.waiters import waiting
from tests.support.commands import answer_of
from tests.support.forked_commands import run_on

WAIT_LIMIT_S = 90
_SERVE = """exec 9>"$0/lock-$POLITY_ROLE"; flock -n 9 || touch "$0/overlap"
echo "$POLITY_NODE" >>"$0/starts-${POLITY_ROLE%#*}"; exec sleep 600"""
_WORK = 'touch "$0/begun"; until [ -e "$0/finish" ]; do sleep 0.1; done; touch "$0/done"'


class Workload(ExitStack):
    """Its commands note their starts, and an overlap. `observer` is a voter that stays up."""

    def __init__(self, folder, observer):
        super().__init__()
        self.folder = folder
        self.observer = observer
        self.callback(self._check)

    def start(self, node, role, *options):
        kind = () if {"--wait", "--wait-for"} & set(options) else ("--service",)
        words = (role, *kind, *(options or ("--lease", "20")), "--", "sh", "-c", _SERVE, str(self.folder))
        return self.enter_context(running(node, *words))

    def serve(self, node, role, *options):
        before = self.starts(role)
        run = self.start(node, role, *options)
        self.await_starts(role, [*before, node.name])
        return run

    def stand_by(self, node, role, *options):
        run = self.start(node, role, *options)
        wait_for(lambda: node.name in waiting(self.observer, role), WAIT_LIMIT_S, f"{node.name} to stand by")
        return run

    def job(self, node, role, *options):
        """Starts a job that runs until `finish`."""
        run = self.enter_context(running(node, role, *options, "--", "sh", "-c", _WORK, str(self.folder)))
        wait_for((self.folder / "begun").exists, WAIT_LIMIT_S, "the job to start")
        return run

    def finish(self):
        (self.folder / "finish").touch()

    def starts(self, role):
        path = self.folder / f"starts-{role}"
        return path.read_text().split() if path.exists() else []

    def await_starts(self, role, nodes):
        wait_for(
            lambda: self.starts(role) == nodes,
            WAIT_LIMIT_S,
            f"{role} on {nodes}",
            seen=lambda: str(self.starts(role)),
        )

    def runs(self, seat):
        return subprocess.run(["flock", "-n", self.folder / f"lock-{seat}", "true"]).returncode != 0

    def _check(self):
        assert not (self.folder / "overlap").exists()


def configured(cluster, folder, toml="", size=3, **more):
    (folder / "polity.toml").write_text(toml)
    env = {"POLITY_CONFIG": str(folder / "polity.toml"), "CRON_TZ": "UTC", **more}
    made = cluster(size, voters="agent", env=env)
    assert run_on(made["n1"], "found", "--expect", str(size), "--min-votes", "2", "--wait").returncode == 0
    return made


def line_of(minutes_ago):
    """A daily cron line in UTC."""
    time = datetime.now(UTC) - timedelta(minutes=minutes_ago)
    return f"{time.minute} {time.hour} * * *"


def told(node, *words):
    """The exit code and the answer in JSON, which is checked against the reference."""
    done = run_on(node, *words, "--json")
    return done.returncode, answer_of(done)


def await_message(process, text):
    """Reads the standard error of a command up to a line with this text."""
    lines = []
    for line in process.stderr:
        if text in line:
            return
        lines.append(line)
    raise AssertionError(f"no {text!r} in {lines}")
