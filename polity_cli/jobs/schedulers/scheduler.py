"""Defines `Scheduler`, the interface to whatever stores a node's jobs and starts them on time."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.names import name_of
from polity_cli.system.stop import Stop
from polity_cli.system.unit_files import FileChanges

type Warn = Callable[[str], object]
type Show = Callable[[bytes], object]
type JobProblem = tuple[str, str]
"""What is wrong with a job, and a hint. Other nodes see the first text, so it must not quote the command."""


class JobPlan(NamedTuple):
    """What installing a job would change."""

    job: JobDefinition
    files: FileChanges
    has_changes: bool
    action: str
    """What `install` would do, as it follows "would"."""
    entry: str | None = None
    """The job's line in a crontab."""


class RemovalPlan(NamedTuple):
    """What removing a job would change."""

    files: FileChanges
    effect: str
    """What else `remove` would do, as a line for --dry-run."""
    result: str
    """The sentence that reports the removal."""
    remains: str = ""
    """A sentence about what `remove` leaves behind."""


class JobInspection(NamedTuple):
    """A stored job, and the problems that take too long to find for each report."""

    job: JobDefinition | None
    """None if the definition cannot be read."""
    problems: Sequence[JobProblem]


class OrphanEntry(NamedTuple):
    """An entry that starts the job `name` on the schedule `line`, although that job has no definition."""

    name: str
    line: str
    problem: JobProblem
    former: JobDefinition | None
    """The definition that is stored under another host name, if any."""


class Scheduler(ABC):
    """Stores this node's jobs, and starts `polity` for each of them at its scheduled times.

    `choice.py` chooses the scheduler. A job has a `role`, from which `name_of` derives its `name` in files.
    Callers of `install` and `remove` hold `changing`, and can repeat either after an interruption.
    """

    has_journal: bool
    """Whether the journal has the whole output of each run."""
    leaves_daemons: bool
    """Whether a daemon that a job has started can outlive the run."""
    implied_options: frozenset[str]
    """The options whose values the scheduler dictates, so that a repeated `polity job add` may omit them."""

    @abstractmethod
    def names(self) -> list[str]:
        """List the stored jobs, including those that cannot be read."""

    @abstractmethod
    def read(self, name: str) -> JobDefinition | None:
        """Read a job. Return None if its file is missing, or not as polity wrote it."""

    def definition(self, role: str) -> JobDefinition | None:
        return self.read(name_of(role))

    @abstractmethod
    def definition_path(self, name: str) -> str:
        """Return the file that `read` reads."""

    @abstractmethod
    def folder(self) -> str:
        """Return the directory for what outlives a job. Names that start with a dot are free there."""

    @abstractmethod
    def output_folder(self, role: str) -> str:
        """Return the directory with the saved output of a job."""

    @abstractmethod
    def owner(self) -> str:
        """Return the user whose jobs these are, for the node's report, or "" if they are the machine's."""

    @abstractmethod
    def check_addable(self, job: JobDefinition, warn: Warn) -> None:
        """Raise PolityError unless the scheduler can start this job."""

    @abstractmethod
    def changing(self, roles: Sequence[str]) -> AbstractContextManager[None]:
        """Return a lock that serializes changes to these jobs on this node. Raises Unfit."""

    @abstractmethod
    def plan(self, jobs: Sequence[JobDefinition]) -> list[JobPlan]:
        """Return the changes that install each job. Raises PolityError."""

    @abstractmethod
    def install(self, plans: Sequence[JobPlan], unscheduled: Sequence[str] = ()) -> None:
        """Carry out the plans, without interrupting a run. Raises Unfit.

        No later than that, stop starting the jobs with the `unscheduled` roles. `remove` does the rest.
        """

    @abstractmethod
    def plan_removal(self, role: str) -> RemovalPlan | None:
        """Return the changes that remove a job, or None if nothing is left of it."""

    @abstractmethod
    def remove(self, role: str) -> JobDefinition | None:
        """Stop scheduling the job, interrupt its run, delete its files and output, and return its definition.

        A note keeps the definition until `finish_removal`, so that a repeated removal can retire the role.
        Raises PolityError.
        """

    @abstractmethod
    def partly_removed(self) -> list[JobDefinition]:
        """List the jobs that have such a note."""

    @abstractmethod
    def finish_removal(self, role: str) -> None:
        """Delete the note that `remove` has left. Raises Unfit."""

    @abstractmethod
    def problems(self, job: JobDefinition) -> Iterator[JobProblem]:
        """Yield why the scheduler may not start the job. This is quick enough for each report."""

    @abstractmethod
    def orphans(self) -> Iterator[OrphanEntry]:
        """Yield the entries that cannot start their job. This is quick enough for each report."""

    @abstractmethod
    def inspect(self) -> Iterator[JobInspection]:
        """Check each job more thoroughly than `problems`, for `polity doctor`."""

    @abstractmethod
    def not_exported(self) -> Iterator[str]:
        """Yield a note on each setting of the jobs that their `polity job add` commands do not reproduce."""

    @abstractmethod
    def search_path(self, job: JobDefinition) -> str | None:
        """Return the job's PATH unless --env sets one, or None if this process cannot know it."""

    @abstractmethod
    def env_hashes(self, job: JobDefinition) -> tuple[str, ...]:
        """Return the hashes of the job's --env values, even if this process cannot read the values."""

    @abstractmethod
    def is_running(self, role: str) -> bool:
        """Return whether the job's command is running on this node.

        A runner that only waits for its turn does not count. This asks neither Serf nor the voters.
        """

    @abstractmethod
    def start_manually(
        self, role: str, show: Show, stop: Stop, cancels: Callable[[], bool]
    ) -> Mapping[str, Any] | None:
        """Run the job now as if it was due, show its output, and return its report. Raises PolityError.

        If `stop` is set, return None. `cancels` then decides whether the job is stopped first.
        """

    @abstractmethod
    def check_still_added(self, job: JobDefinition) -> None:
        """Raise Unfit if the job was removed while this process, its runner, was waiting."""

    @abstractmethod
    def showing_run(self, role: str, stop: Callable[[], object]) -> AbstractContextManager[None]:
        """Return a block in which `is_running` finds this process, and `remove` may have it call `stop`."""

    @abstractmethod
    def make_output_folder(self, role: str) -> bool:
        """Create `output_folder`, or return False if the job was removed. Raises OSError."""

    @abstractmethod
    def give_to_agent(self, path: str, state_dir: str) -> None:
        """Let the agent with this state directory read a private file of a job. Raises OSError."""
