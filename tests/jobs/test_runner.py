"""The runner builds its run from the stored definition, and loads no code that it does not need."""

import re
import signal
import subprocess
import sys

import pytest

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running.run_spec import run_of
from polity_cli.roles.run.spec import Bounds
from tests.support.imports import PACKAGE

JOB = JobDefinition("backup", ("true",), Schedule("0 3 * * *", "UTC"))


def test_each_stored_option_reaches_the_run():
    options = {"retries": "2", "retry_delay": "7", "start_within": "90", "max_runtime": "0.5", "linger": "0"}
    options |= {"stop_signal": "2", "check": "1", "grace": "4", "kill_grace": "3", "reason": "why"}
    run = run_of(JOB._replace(options=options | {"namespace": "-x"}))
    assert (run.slot.retries, run.slot.retry_delay_s, run.slot.start_within_s) == (2, 7, 90)
    assert (run.max_runtime_s, run.bounds, run.reason) == (0.5, Bounds(1, 4, 3), "why")
    assert run.command[1:4] == (("--namespace=-x",), signal.SIGINT, 0)
    assert run_of(JOB._replace(options={"lease": "20"})).bounds == Bounds.of_lease(20)


@pytest.mark.parametrize("options", [{"retries": ""}, {"max_runtime": "soon"}, {"keep": ""}])
def test_a_job_does_not_start_with_an_option_that_it_cannot_apply(options):
    with pytest.raises(BadInput, match="stored options are not valid"):
        run_of(JOB._replace(options=options))


@pytest.mark.parametrize("module", ["from_cron", "supervise"])
def test_a_runner_loads_neither_the_services_nor_the_options_of_other_commands(module):
    program = f"import sys, polity_cli.cli.jobs.{module}; print(*sys.modules, *sys.lazy_modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, cwd=PACKAGE.parent).split()
    unwanted = "services", "monitoring", "cli.services", "cli.runs.run", "cli.jobs.options"
    assert [name for name in loaded if name.removeprefix("polity_cli.").startswith(unwanted)] == []


def test_only_one_module_chooses_between_the_schedulers():
    users = {
        str(path.relative_to(PACKAGE))
        for path in PACKAGE.rglob("*.py")
        if re.search(r"\b(TIMERS|CRONTAB|uses_crontab)\b", path.read_text())
    }
    started_by_one_scheduler = {"cli/jobs/from_cron.py", "cli/jobs/supervise.py"}
    assert users == {"jobs/schedulers/choice.py", *started_by_one_scheduler}
