"""Builds nodes' reports about a service, and judges them."""

from polity_cli.core.wire.report import NodeReport, WorkReport
from tests.monitoring.status.facts import NOW, evaluate

DAY = 86_400
MANAGED_SERVICE = WorkReport(
    "web", "service", "tie", lease_s=10, members=("web.service",), fence="none", phase="standby"
)
UP = MANAGED_SERVICE._replace(phase="up", seat="web", term=1)
ADDED = WorkReport("backup", "job", "timer", line="0 3 * * *", zone="UTC", scheduled_at=NOW - 9 * DAY)


def node(*work, **facts):
    return NodeReport("0.1.0", NOW, work=work)._replace(**facts)


def judged(facts, *nodes, **more):
    return evaluate(facts, NOW, reports={f"db{n}": it for n, it in enumerate(nodes, 1) if it}, **more)


def kinds(work):
    return sorted(it.kind for it in work.problems)
