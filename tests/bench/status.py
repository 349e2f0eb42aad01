"""`scripts/bench status`: how long `polity status` takes for 500 roles, on a voter and on a non-voter.

The roles are in the voters' ledgers as runs leave them, with long leases in place of the runs' processes.
"""

import json
import resource
import time
from statistics import median
from unittest.mock import patch

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.monitoring.status.status import Status
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots.cron import latest_slots
from polity_cli.system.clock import Deadline
from tests.bench.nodes import LIMIT_S, fleet, wait
from tests.support.sessions import session_on

_SERVICES, _JOBS, _LOCKS = 100, 200, 200
_LINE = "0 3 1 1 *"
_LEASE_S = 900


def measure_status(report, size, rounds):
    with fleet() as nodes:
        voter, victim = nodes.nodes[0], nodes.nodes[-1]
        with session_on(voter) as session:
            _fill(session, [node.name for node in nodes.nodes[1:3]])
        nodes.grow(size)
        askers = {"a voter": voter, "a non-voter": nodes.nodes[-1]}

        def measure(case, code, bar_s=1):
            for kind, node in askers.items():
                _measure(report, f"status of {size} nodes on {kind}{case}", node, rounds, code, bar_s)

        measure("", 0)
        with session_on(voter) as session:
            _start_service(session, "idle", 1)
        time.sleep(2)
        measure(", an idle service", 3)
        victim.kill()
        measure(", and a voter just died", 3, bar_s=3)  # a voter that Serf shows alive may only be slow
        for node in askers.values():
            wait(lambda node=node: node.members()[victim.name] == "failed", "Serf to notice the death")
        measure(", and a failed voter", 3)


def _start_service(session, role, lease_s):
    deadline = Deadline(LIMIT_S)
    won = session.elect(role, leased=True, deadline=deadline).tenure
    session.leases.renew(role, won.term, lease_s, deadline=deadline)
    uses.record(session, role, RoleUse(Kind.SERVICE), won, deadline)


def _fill(session, standbys):
    deadline, (slot,) = Deadline(LIMIT_S), latest_slots(_LINE, 1)
    for role in (f"service-{number}" for number in range(_SERVICES)):
        _start_service(session, role, _LEASE_S)
        for node in standbys:
            session.leases.renew_place(role, Place(node, 1, 2, 0), _LEASE_S, deadline=deadline)
    for role in (f"job-{number}" for number in range(_JOBS)):
        won = session.elect(role, leased=True, slot=slot, deadline=deadline).tenure
        uses.record(session, role, RoleUse(Kind.JOB, line=_LINE), won, deadline)
        session.recall(role, reason=ended_with(0), exit_code=0, deadline=deadline)
    for role in (f"lock-{number}" for number in range(_LOCKS)):
        session.elect(role, leased=True, deadline=deadline)
        session.recall(role, reason=ended_with(0), deadline=deadline)


def _measure(report, what, node, rounds, code, bar_s):
    times_s, before_s = [], _children_s()
    for _ in range(rounds):
        started_s = time.monotonic()
        done = node.polity("status", "--json")
        times_s.append(time.monotonic() - started_s)
        assert done.returncode == code, done.stdout[:1000]
        assert len(json.loads(done.stdout)["work"]["jobs"]) == _JOBS
    processor_s = (_children_s() - before_s) / rounds
    report.at_most(
        what, median(times_s), bar_s, "s", f"{processor_s:.2f} s of processor, {_queries(node)} queries"
    )


def _children_s():
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def _queries(node):
    """Counted in a read by this process. The pages of a list count as one query."""
    settings = Settings(node.rpc_addr, node.settings.rpc_auth, str(node.state_dir), "polity", None)
    with patch.object(Broadcaster, "start", autospec=True, side_effect=Broadcaster.start) as start:
        Status(settings, is_once=True).read()
    return start.call_count
