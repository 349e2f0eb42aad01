"""Reports this node's jobs, and serves their results. A node without jobs never loads their code."""

from functools import partial

from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.wire.report import WorkReport
from polity_cli.jobs.results import history_files
from polity_cli.jobs.schedulers.names import OUTPUT_TOPIC, may_have_jobs
lazy from polity_cli.jobs.inventory import added_jobs
lazy from polity_cli.jobs.results import output


def job_reports(settings: Settings) -> list[WorkReport]:
    """Report the jobs that were set up with `polity job add`."""
    if not may_have_jobs():
        return []
    return added_jobs(settings)


def output_topics(settings: Settings) -> dict[str, Topic]:
    """Return the topics through which the agent serves the output and the history of jobs."""

    def answer(question: Body) -> Body:
        return output.read(settings, str(question.get("role")), str(question.get("slot"))).body()

    return {
        OUTPUT_TOPIC: Topic(answer, reads_disk=True),
        history_files.HISTORY_TOPIC: Topic(partial(history_files.page, settings), reads_disk=True),
    }
