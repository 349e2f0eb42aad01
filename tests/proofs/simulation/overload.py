"""One cron line on all nodes of a cluster whose voters are slow (`cron_fleet.py`).

OL1  slow voters only delay the result: one node wins, and all others lose
OL2  a queue causes no Serf query, and a voter gets a message again only after it has dropped it
OL3  while the first turns replace a holder that is gone, the late turns send nothing, and then one read
OL4  the role moves if only a late turn competes, and no later than CROWD_DELAY_S after its former turn
OL5  an outdated ledger delays one run at most, and fails none
OL6  hung voters are noticed after HUNG_S
OL7  nobody gives way in a small cluster, with quick voters, or without a quorum
"""

from collections import Counter
from functools import partial

from polity_cli.core.election.crowd import nodes_ahead
from polity_cli.core.election.timing import CROWD_DELAY_S, LAST_TURN_S, SETTLE_S
from polity_cli.core.transport.exchange.silence import HUNG_S
from polity_cli.core.transport.port import ANSWER_S
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.cron_fleet import (
    DEAD_HOLDER,
    EXPIRED_LEASE,
    HELD,
    IDLE_HOLDER,
    JOB,
    SERVICE_S,
    VACANT,
    VOTERS,
    arrange,
    new_fleet,
    slowdown_for,
)
from tests.proofs.simulation.take_over import ROLE
from tests.proofs.simulator.faults import Route, Way
from tests.real.cluster.commands import NO, OK

_SIZE = 30


class Site:
    """A fleet with open connections, in which the situation has just arisen. `parcels` are those since."""

    def __init__(self, fleet, situation, load_s):
        self.fleet, self.parcels = fleet, []
        self.nodes, self._line = arrange(fleet, situation)
        self.by_turn = sorted(self.nodes, key=partial(nodes_ahead, present=self.nodes, role=ROLE))
        self.last_spare = next(node for node in reversed(self.by_turn) if node not in VOTERS)
        fleet.open_connections()
        fleet.faults = (lambda parcel, _: self.parcels.append(parcel) or (parcel,),)
        self.set_service_time(slowdown_for(load_s, len(fleet.nodes)) * SERVICE_S)

    def set_service_time(self, seconds, voters=VOTERS):
        for node in voters:
            self.fleet.busy_voters[node].service_s = seconds

    def run(self, *nodes):
        return self.fleet.run_cron(list(nodes or self.nodes), self._line)


def _expect(is_true, rule, what):
    if not is_true:
        raise Violation(f"{rule}: {what}")


def _has_one_winner(fleet, situation, load_s):
    result = Site(fleet, situation, load_s).run()
    _expect(result.winners == 1 and not result.errors, "OL1", result)
    _expect(result.queries <= 10, "OL1", result)
    return result


def a_role_is_vacant(fleet):
    result = _has_one_winner(fleet, VACANT, 8)
    _expect(result.messages < 3 * _SIZE, "OL1", result)


def the_holder_is_dead(fleet):
    _has_one_winner(fleet, DEAD_HOLDER, 5)


def the_lease_has_expired(fleet):
    _has_one_winner(fleet, EXPIRED_LEASE, 4)


def the_holder_has_stopped_asking(fleet):
    _has_one_winner(fleet, IDLE_HOLDER, 4)


def a_job_is_due(fleet):
    _has_one_winner(fleet, JOB, 5)


def the_ledgers_have_missed_the_holder(fleet):
    with fleet.without_announcements():
        site = Site(fleet, DEAD_HOLDER, 4)
    result = site.run()
    _expect(result.winners == 1 and not result.errors, "OL1", result)


def the_queues_outlast_a_hang(fleet):
    site = Site(fleet, HELD, 12)
    result = site.run()
    _expect(result.exit_codes == {OK: 1, NO: len(site.nodes) - 1} and not result.queries, "OL2", result)
    asked = Counter((it.source, it.target) for it in site.parcels if it.way is Way.ASK)
    dropped = Counter((it.target, it.source) for it in site.parcels if it.way is Way.ANSWER and not it.data)
    _expect(dropped, "OL2", "no voter has dropped a read")
    _expect(max((asked - dropped).values()) == 1, "OL2", "a voter was asked again without need")


def the_first_turns_go_ahead(fleet):
    site = Site(fleet, DEAD_HOLDER, 1)
    site.run()
    news_s = min(it.sent_s for it in site.parcels if it.way is Way.NEWS)
    senders = {it.source for it in site.parcels if it.way is Way.ASK and it.sent_s < news_s}
    _expect(senders == set(site.by_turn[:3]), "OL3", f"{len(senders)} nodes have asked before the news")


def the_late_turns_accept_the_news(fleet):
    site = Site(fleet, EXPIRED_LEASE, 1)
    site.run()
    asked = Counter(it.target for it in site.parcels if it.way is Way.ASK and it.source == site.last_spare)
    _expect(max(asked.values()) == 1, "OL3", asked)


def only_a_late_turn_takes_over_from_busy_voters(fleet):
    site = Site(fleet, EXPIRED_LEASE, 20)
    result = site.run(site.last_spare)
    _expect(result.winners == 1, "OL4", result)


def only_a_late_turn_competes(fleet):
    site = Site(fleet, DEAD_HOLDER, 0.03)
    result = site.run(site.last_spare)
    _expect(result.won_s < SETTLE_S + LAST_TURN_S + CROWD_DELAY_S + 2 * ANSWER_S, "OL4", result)


def only_a_late_turn_finds_the_voters_busy(fleet):
    site = Site(fleet, VACANT, 60)
    result = site.run(site.last_spare)
    _expect(result.winners == 1, "OL4", result)


def a_ledger_has_missed_the_take_over(fleet):
    site = Site(fleet, DEAD_HOLDER, 0.03)
    with fleet.without_announcements():
        site.run(site.by_turn[0])
    first, second = site.run(site.last_spare), site.run(site.last_spare)
    _expect(first.exit_codes == second.exit_codes == {NO: 1}, "OL5", (first, second))
    _expect(second.last_exit_s < 1 < first.last_exit_s, "OL5", (first, second))


def a_ledger_is_outdated_and_time_is_short(fleet):
    site = Site(fleet, DEAD_HOLDER, 0.03)
    with fleet.without_announcements():
        site.run(site.by_turn[0])
    result = fleet.run_cron([site.last_spare], partial(fleet.elect, timeout_s=SETTLE_S))
    _expect(result.exit_codes == {NO: 1}, "OL5", result)


def most_voters_hang(fleet):
    site = Site(fleet, HELD, 0.03)
    site.set_service_time(600, VOTERS[:3])
    site.run(site.last_spare)
    queried_s = min((it.sent_s for it in site.parcels if it.route is Route.SERF), default=600)
    _expect(HUNG_S < queried_s - site.parcels[0].sent_s < HUNG_S + 0.5, "OL6", queried_s)


def the_voters_are_quick(fleet):
    site = Site(fleet, VACANT, 3)
    result = site.run(site.last_spare)
    _expect(result.won_s < 1, "OL7", result)


def the_cluster_is_small(fleet):
    site = Site(fleet, VACANT, 5)
    result = site.run(site.last_spare)
    _expect(result.won_s < 2.5, "OL7", result)


def the_quorum_is_lost(fleet):
    site = Site(fleet, DEAD_HOLDER, 0.03)
    for node in VOTERS[:3]:
        fleet.cut_power(node)
    result = site.run(site.last_spare)
    _expect(result.errors == 1 and result.last_exit_s < SETTLE_S, "OL7", result)


SCENARIOS = (
    a_role_is_vacant,
    the_holder_is_dead,
    the_lease_has_expired,
    the_holder_has_stopped_asking,
    a_job_is_due,
    the_ledgers_have_missed_the_holder,
    the_queues_outlast_a_hang,
    the_first_turns_go_ahead,
    the_late_turns_accept_the_news,
    only_a_late_turn_takes_over_from_busy_voters,
    only_a_late_turn_competes,
    only_a_late_turn_finds_the_voters_busy,
    a_ledger_has_missed_the_take_over,
    a_ledger_is_outdated_and_time_is_short,
    most_voters_hang,
    the_voters_are_quick,
    the_cluster_is_small,
    the_quorum_is_lost,
)


def simulate(scenario):
    """Raises Violation."""
    with new_fleet(10 if scenario is the_cluster_is_small else _SIZE) as fleet:
        scenario(fleet)
