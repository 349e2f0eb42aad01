"""Generates the names, paths and contents of a job's systemd units.

- The *timer* starts the *service*, which runs the job for the latest slot.
- `polity job run` starts the *manual* service. This is a separate unit because the main service may be
  waiting to retry. It gets a copy of the main service's drop-ins.
- The *marker* keeps a directory in /run while the timer is active, so that `polity agent` can check the timer
  without asking systemd.
"""

import os
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from glob import glob
from typing import NamedTuple

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.environment import PATH
from polity_cli.jobs.schedulers.names import OUTPUT_FOLDER, UNIT_PREFIX, installed_names, name_of
from polity_cli.jobs.schedulers.timers.env_files import EnvFile
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.system import systemd
from polity_cli.system.unit_files import args_of, command_line, read

_HEADER = "# Written by `polity job add`. `polity job remove` deletes it.\n"
_REMOVING = ".service.removing"
_EXTRA_ARGS = "X-PolityOptions"
"""The setting for `JobDefinition.extra_args`. systemd ignores names that start with X-."""
_STOP_TIMEOUT_S = 90
"""systemd's default stop timeout. --kill-grace is added to it, so that the job is not killed early."""
_AFTER_BOOT = """# A run that catches up starts during the boot.
After=network-online.target remote-fs.target nss-user-lookup.target
"""


class JobUnits(NamedTuple):
    """The units of one job. `name` follows the @ in the name of each."""

    name: str

    @staticmethod
    def of(role: str) -> JobUnits:
        return JobUnits(name_of(role))

    @staticmethod
    def all() -> list[JobUnits]:
        """List the jobs of this machine."""
        return [JobUnits(name) for name in installed_names()]

    @staticmethod
    def partly_removed() -> list[JobUnits]:
        """List the jobs that have a `removal_note`."""
        notes = sorted(glob(f"{UNIT_PREFIX}*{_REMOVING}", root_dir=systemd.FOLDER))
        return [JobUnits(note.removeprefix(UNIT_PREFIX).removesuffix(_REMOVING)) for note in notes]

    @property
    def timer(self) -> str:
        return f"{UNIT_PREFIX}{self.name}.timer"

    @property
    def service(self) -> str:
        return f"{UNIT_PREFIX}{self.name}.service"

    @property
    def manual(self) -> str:
        return f"polity-job-manual@{self.name}.service"

    @property
    def marker(self) -> str:
        return f"polity-job-marker@{self.name}.service"

    @property
    def output_folder(self) -> str:
        return f"{OUTPUT_FOLDER}/{self.name}"

    @property
    def removal_note(self) -> str:
        """The path of a file with the job's definition, which systemd ignores.

        It is kept until `polity job remove` has also cleaned up the role.
        """
        return path_of(f"{UNIT_PREFIX}{self.name}{_REMOVING}")

    def is_enabled(self) -> bool:
        return os.path.exists(path_of(f"timers.target.wants/{self.timer}"))

    def is_active(self) -> bool:
        return os.path.exists(f"/run/polity-job/{self.name}")

    def has_drop_ins(self) -> bool:
        return os.path.isdir(path_of(f"{self.service}.d"))

    def definition(self) -> JobDefinition | None:
        """Read the job from its service. Returns None if that is missing, or not as polity wrote it."""
        job = _definition_in(path_of(self.service))
        return None if job is None else self.with_values(job)

    def env_file(self, job: JobDefinition) -> EnvFile:
        return EnvFile(self.name, job.env_id)

    def with_values(self, job: JobDefinition) -> JobDefinition:
        """Return a stored job with the values from its env file, or unchanged if that cannot be read."""
        if not job.env_id:
            return job
        complete = job._replace(env=self.env_file(job).assignments())
        return complete if complete.env_names == job.env_names else job

    def removed_definition(self) -> JobDefinition | None:
        """Read the job whose removal was interrupted, if any."""
        return _definition_in(self.removal_note)

    def files(self, job: JobDefinition, polity: Sequence[str]) -> dict[str, str]:
        """Return the contents of each unit file by path. They contain no value of --env.

        `polity` is the command that starts polity. Raises BadInput.
        """
        supervise = [*polity, "job", "supervise"]
        by_timer = command_line([*supervise, *job.args()])
        by_hand = command_line([*supervise, "--manual", *job.args()])
        return {
            path_of(self.marker): self._marker_text(),
            path_of(self.manual): self._service_text(job, polity[0], f"Type=oneshot\nExecStart=-{by_hand}"),
            path_of(self.timer): self.timer_text(job),
            path_of(self.service): self._service_text(job, polity[0], f"Type=exec\nExecStart={by_timer}"),
        }

    def timer_text(self, job: JobDefinition) -> str:
        """Return the text of the timer. Raises BadInput."""
        lines = on_calendar(job.schedule, datetime.fromtimestamp(job.since, UTC))
        times = "\n".join(f"OnCalendar={line}" for line in lines)
        if job.catches_up:
            times += "\nPersistent=true"
        return f"""{_HEADER}[Unit]
Description=polity: the schedule of the job {self.name}
Wants={self.marker}

[Timer]
{times}
AccuracySec=1s

[Install]
WantedBy=timers.target
"""

    def _service_text(self, job: JobDefinition, program: str, start: str) -> str:
        stop_s = _STOP_TIMEOUT_S + float(job.options.get("kill_grace", 0))
        after_boot = _AFTER_BOOT if job.catches_up else ""
        if extra_args := job.extra_args():
            start += f"\n{_EXTRA_ARGS}={command_line(extra_args)}"
        return f"""{_HEADER}[Unit]
Description=polity: the job {self.name}
# At a shutdown the role is given back while Serf still runs.
After=serf.service polity.service
{after_boot}ConditionFileIsExecutable={program.replace("%", "%%")}
StartLimitIntervalSec=0

[Service]
{start}
# Only the command runs as --user, so that polity can end all of its processes.
User=root
WorkingDirectory=-~
Environment=PATH={PATH}
# TERM goes to polity alone, which passes it on.
KillMode=mixed
TimeoutStopSec={stop_s:.0f}
# polity must live to record a command that has run out of memory.
OOMPolicy=continue
SyslogIdentifier={UNIT_PREFIX}{self.name}
SyslogLevelPrefix=no
LogRateLimitBurst=1000000
"""

    def _marker_text(self) -> str:
        return f"""{_HEADER}[Unit]
Description=polity: shows the agent that the timer of {self.name} is active
# Not After= the timer, which may wait for a time server, and would so hold up the agent.
PartOf={self.timer}
StopWhenUnneeded=yes
Before=polity.service
StartLimitIntervalSec=0

[Service]
Type=oneshot
ExecStart=true
RemainAfterExit=yes
RuntimeDirectory=polity-job/{self.name}
"""


def has_values_in_unit(job: JobDefinition) -> bool:
    """Return whether a stored job has its --env values in its units, where every user can read them."""
    return bool(job.env) and not job.env_id


def path_of(name: str) -> str:
    return f"{systemd.FOLDER}/{name}"


def _definition_in(path: str) -> JobDefinition | None:
    text = read(path)
    command = re.search(r"\nExecStart=(.*)", text)
    job = JobDefinition.of(args_of(command[1])) if command else None
    extra = re.search(rf"\n{_EXTRA_ARGS}=(.*)", text)
    return job.with_extra_args(args_of(extra[1])) if job and extra else job
