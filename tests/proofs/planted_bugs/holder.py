"""Bugs in the one holder (`polity_cli/roles/run/holder.py`). Simulated commands and blocks find them."""

from math import inf

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.spec import HealthCheck
from tests.proofs.planted_bugs.checks import RandomRuns, Runs
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.heartbeats import with_agents
from tests.proofs.simulation.runs.plan import Incident, Kind, draw
from tests.proofs.simulation.runs.takeover_bugs import service

ANY = RandomRuns(draw)
_CUT = Incident(5.0, "n0", Kind.PART, ("n0",))
_CHECK = HealthCheck("check", interval_s=1.0)


def _beside_a_standby(breaks, *steps, due=None, has_direct_way=True, **holder):
    runs = service(1.0, "n0", 5)._replace(seconds=25.0, **holder), service(2.0, "n1", 5, seconds=1.0)
    return Runs(with_agents(*runs, *steps, probe_s=inf, due=due, has_direct_way=has_direct_way), breaks)


@bug(_beside_a_standby("R2", _CUT), _beside_a_standby("R2", _CUT, is_block=True), ANY)
def silence_extends_the_deadline(patch):
    shipped = Holder.on_answer

    def on_answer(self, asked_s, answer, now_s):
        own = Tenure(self._term, self._node, b"claim---")
        shipped(self, now_s, answer if isinstance(answer, Tenure) else own, now_s)

    patch.setattr(Holder, "on_answer", on_answer)


@bug(_beside_a_standby("R2", _CUT, is_block=True, obeys_s=20.0))
def a_stop_may_take_a_whole_lease(patch):
    patch.setattr(Holder, "covered_until_s", property(lambda it: it.deadline_s + it._spec.bounds.lease_s))


@bug(
    _beside_a_standby("T5", stuck_after_s=4.0, due=(5.0, 14.0)),
    _beside_a_standby("T5", stuck_after_s=4.0, due=(5.0, 20.0), has_direct_way=False),
)
def a_stuck_holder_renews(patch):
    patch.setattr(Holder, "renews", lambda self, now_s: not self.lost)


@bug(_beside_a_standby("HL", health=_CHECK, sick_after_s=3.0), ANY)
def failed_checks_stop_nothing(patch):
    patch.setattr(Holder, "fail", lambda *_: None)


@bug(_beside_a_standby("HL", max_runtime_s=4.0), ANY)
def each_answer_restarts_the_time_limit(patch):
    shipped = Holder.on_answer
    patch.setattr(Holder, "on_answer", lambda it, *event: (shipped(it, *event), it.on_start(event[-1])))
