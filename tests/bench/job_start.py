"""Processor time of what cron and systemd start every minute, beside the latest release in the same run."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from tests.bench.start import COMMAND, NOISE, processor_s
from tests.support.releases import LATEST, ROOT, export

_AIM = 0.7


def measure_job_start(report, rounds, winner, loser):
    """Measures a job's winner and loser under each scheduler, and `polity agent --detach` beside an agent."""
    with TemporaryDirectory() as release, TemporaryDirectory() as home:
        assert export(LATEST, release), f"this checkout lacks the commit {LATEST}"

        def run(node, source, words):
            env = {**node.env, "HOME": home, "PYTHONPATH": str(source)}
            return processor_s(COMMAND, words, env, has_answer=False)

        def compare(what, times, bar):
            now, before = (taken[2:] for taken in times.values())  # the first rounds warm the caches
            report.ratio(f"{what}: processor time, to {LATEST}", now, before, bar)

        for scheduler, words_for in (("crontab", _from_cron), ("timer", _from_timer)):
            wins, losses = {ROOT: [], release: []}, {ROOT: [], release: []}
            for number in range(rounds + 2):
                for side, source in enumerate(wins):
                    role = f"{scheduler}-{side}-{number}"
                    runs = Path(home, role)
                    command = "/bin/sh", "-c", f"echo >>{runs}"
                    words = words_for(JobDefinition(role, command, Schedule("@yearly", "UTC"), since=1), home)
                    wins[source].append(run(winner, source, words))
                    losses[source].append(run(loser, source, words))
                    assert runs.read_text() == "\n", "the job did not run exactly once"
            compare(f"the winner of a job, {scheduler}", wins, NOISE)
            compare(f"a loser of a job, {scheduler}", losses, _AIM)

        times = {ROOT: [], release: []}
        for _ in range(rounds + 2):
            for source, taken in times.items():
                taken.append(run(winner, source, ["agent", "--detach"]))
        compare("polity agent --detach", times, _AIM)


def _from_cron(job, home):
    file = JobFile.of(job.role, home)
    os.makedirs(file.folder)
    Path(file.path).write_text(text_of(job))
    return ["job", "from-cron", file.name]


def _from_timer(job, _):
    return ["job", "supervise", *job.args()]
