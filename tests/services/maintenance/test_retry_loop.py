"""The retry loop reports what a maintenance operation is really waiting for."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from polity_cli.errors import ElectionAborted, NoQuorum
from polity_cli.services.maintenance.retry_loop import Obstacle, RetryLoop
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop


def test_an_interrupted_query_is_not_reported_as_a_lost_quorum():
    stop, reported = Stop(), []

    def step(session):
        if not reported:
            return Obstacle("a job is running")
        stop.set()
        raise NoQuorum("no answer from any voter")

    loop = RetryLoop(
        lambda: nullcontext(SimpleNamespace(has_agent=True)), Deadline(60), stop, reported.append
    )
    with pytest.raises(ElectionAborted, match="interrupted; a job is running"):
        loop.until(step)
    assert reported == ["a job is running"]
