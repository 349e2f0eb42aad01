"""Lets a maintenance command wait for other nodes."""

from functools import partial

from polity_cli.cli.common import terminal
from polity_cli.cli.common.invocation import Invocation
from polity_cli.core.client.session import SessionOptions
from polity_cli.services.maintenance.retry_loop import RetryLoop


def retry_loop_for(invocation: Invocation) -> RetryLoop:
    """Return a retry loop that prints each reason for waiting to stderr."""
    invocation.check_connection()
    progress = invocation.progress
    options = invocation.options

    def report(text: str) -> None:
        terminal.status_line.text = ""  # the next line explains the wait
        terminal.say(f"polity: waiting: {text}")

    watch = progress if options.verbose else lambda event: None
    client = invocation.client()
    open_session = partial(
        client.session, invocation.interruption, watch=watch, options=SessionOptions(waits_for_agent=True)
    )
    return RetryLoop(open_session, invocation.deadline, invocation.interruption, report, retry=options.wait)
