"""Bugs in the judge of the work, each with a fault under which `status.py` must find it."""

from math import inf
from typing import NamedTuple

import pytest

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.monitoring.status import changes, crashes, idle, job_problems
from tests.proofs.simulation.runs.status import Fault, Script, failure_of


class Bug(NamedTuple):
    """`value` replaces the attribute `name` of `owner`, which breaks the `promise`."""

    promise: str
    fault: Fault
    owner: object
    name: str
    value: object


BUGS = {
    "a holder counts as work": Bug("ST1", Fault.KILLED, idle.IdleRoles, "find", lambda *_, **__: {}),
    "an elected node may start for ever": Bug("ST1", Fault.ELECTED, idle, "_START_S", inf),
    "a stopped service has finished": Bug("ST1", Fault.STOPPED, Tenure, "exit_code", 0),
    "a finished service is down": Bug("ST2", Fault.FINISHED, Tenure, "exit_code", None),
    "crashes are not counted": Bug("ST1", Fault.CRASHING, crashes, "_CRASHES", inf),
    "a service never recovers": Bug("ST2", Fault.CRASHING, crashes, "_STEADY_S", inf),
    "a job that has ended is done": Bug(
        "ST1", Fault.JOB_FAILS, job_problems, "_state_of", lambda *_, **__: "done"
    ),
    "a job on a dead node runs": Bug(
        "ST1", Fault.JOB_DIES, changes.RecentChanges, "_check_leases", lambda *_: None
    ),
    "a job may run for ever": Bug("ST1", Fault.JOB_HANGS, job_problems, "is_after", lambda *_: False),
    "no slot is ever due": Bug("ST1", Fault.NO_CRON, job_problems, "is_after", lambda *_: False),
}


def is_found(name: str) -> bool:
    bug = BUGS[name]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(bug.owner, bug.name, bug.value)
        return failure_of(Script(((bug.fault,),))).rpartition("\n")[2].startswith(bug.promise)
