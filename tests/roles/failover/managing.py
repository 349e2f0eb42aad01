"""Runs the failover service of node n2 in a simulated cluster, for the role `job`."""

import os
import select
from contextlib import ExitStack
from types import SimpleNamespace

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.roles.failover.service import FailoverService
from polity_cli.system.processes import children, pidfd_open
from polity_cli.system.stop import Stop
from tests.proofs.simulator.calls import elect, recall

_ACTIONS = {Verdict.TRANSFERRED: "take from {} {}", Verdict.RECALLED: "recall {} {}", Verdict.WON: "elect n2"}


def give(cluster, *holders, unseen_by=()):
    """Let an operator elect these nodes one after the other; None recalls the role."""
    with cluster.without(*unseen_by):
        for holder in holders:
            outcome = (elect if holder else recall)(cluster, cluster.record, holder or "n3", role="job")
            assert outcome.verdict in (Verdict.WON, Verdict.RECALLED)


def manage(cluster, method="run", *, until_s=60.0, is_settled=False, **policy):
    """Call a method of the service, and stop it at `until_s`.

    Returns its `log`, the `actions` that changed the role, when the first of them began (`acted_s`), the
    number of its `queries` for the role, and when it ended (`ended_s`).
    """

    class Timed(Stop):
        def is_set(self):
            return cluster.now_s >= until_s

        def wait(self, timeout_s):
            if 0.0 < timeout_s < 0.1:
                _wait_for_command(0.002)
            cluster.sleep(max(timeout_s, 1e-6))
            return self.is_set()

    cluster.caplog.clear()
    settings = cluster.settings("n2")._replace(roles=(FailoverPolicy("job", **policy),))
    getattr(FailoverService(settings, Timed(), is_settled=is_settled), method)()
    acts = [done for done in cluster.done if done.outcome.verdict in _ACTIONS]
    return SimpleNamespace(
        log=cluster.caplog.messages,
        actions=[_ACTIONS[act.outcome.verdict].format(act.order.holder, act.order.term) for act in acts],
        acted_s=acts[0].begun_s if acts else None,
        queries=sum((it.order.purpose, it.order.role) == (Purpose.QUERY, "job") for it in cluster.done),
        ended_s=cluster.now_s,
    )


def _wait_for_command(limit_s):
    """Wait until one of the commands that this process has started ends; these run in real time."""
    with ExitStack() as stack:
        ends = [pidfd_open(pid) for pid in children(os.getpid())]
        for end in ends:
            stack.callback(os.close, end)
        if ends:
            select.select(ends, [], [], limit_s)
