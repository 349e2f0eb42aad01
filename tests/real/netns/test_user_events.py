"""After an outage, real Serf agents deliver the same user events with and without polity.

Serf's own reconnect comes at random times, and replays old events if it beats a restarted node's join. It is
therefore turned off, and each history determines who joins first.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import product

import pytest

from polity_cli.core.membership.rejoin import RETRY_S
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import AGENT, wait_for_voters
from tests.real.netns.cluster import NetCluster

TIMEOUT_S = 180
SERF = {"reconnect_interval": "1h", "event_handlers": ['user:note=cat >>"$POLITY_STATE_DIR/../notes"']}
SNAPSHOTS = {"none": {"snapshot_path": ""}, "kept": {"rejoin_after_leave": True}, "reset by a leave": {}}
SIZES = {"voter": 3, "spare": 4}
"""The size of a cluster whose last node has this part."""


def notes(node):
    path = node.folder / "notes"
    return sorted(path.read_text().split()) if path.exists() else []


def statistic(node, name):
    with node.serf() as serf:
        return int(serf.stats()["serf"][name])


class History:
    """The last node is partitioned, crashes and restarts gracefully. It misses an event each time."""

    def __init__(self, cluster, snapshot, has_polity):
        self.cluster, self.snapshot, self.has_polity = cluster, snapshot, has_polity
        *self.others, self.node = cluster.nodes
        self.seed = self.others[0]

    def run(self):
        """Return what each node's handler has received after each outage."""
        if self.has_polity:
            self.start_polity()
        self.settle("start")
        received = {}
        for outage in (self.partition, self.crash, self.restart):
            outage()
            self.settle(f"after-{outage.__name__}")
            received[outage.__name__] = {node.name: notes(node) for node in self.cluster.nodes}
        return received

    def start_polity(self):
        for group in (self.cluster.nodes[:3], self.cluster.nodes[3:]):
            for node in group:
                command = (*AGENT, "--expect", "3")
                node.settings = replace(node.settings, voters="non-voter", agent_command=command)
                node.start_voter()
            for node in group:
                wait_for_voters(node, "n1 n2 n3")
        book = AddressBook(str(self.node.state_dir), "polity", self.node.name)
        wait_for(lambda: len(book.read()) >= 3, TIMEOUT_S, "the voters' addresses")

    def partition(self):
        self.cluster.isolate(self.node.name)
        self.send(self.node, "from-minority")
        self.send(self.seed, "during-partition")
        self.wait_for_status("failed")
        wait_for(lambda: list(self.node.members().values()).count("alive") == 1, TIMEOUT_S, "the isolation")
        self.cluster.remove_faults()
        if not self.has_polity:
            self.exchange_state(self.node)

    def crash(self):
        """The node joins late, so the other nodes' agents have the chance to be first."""
        if self.snapshot != "none":
            wait_for(self.flush_snapshot, TIMEOUT_S, "Serf to write its snapshot")
        self.node.kill()
        self.wait_for_status("failed")
        self.send(self.seed, "during-crash")
        self.start_serf()
        if self.snapshot == "none":
            time.sleep(3 * RETRY_S)
            self.node.join([self.seed.bind_addr])
        self.node.start_voter()

    def restart(self):
        """The node's own agent comes before any `serf join`."""
        self.node.leave(timeout_s=TIMEOUT_S)
        self.wait_for_status("left")
        self.send(self.seed, "during-restart")
        self.start_serf()
        self.node.start_voter()
        if self.snapshot != "kept" and not self.has_polity:
            self.node.join([self.seed.bind_addr])

    def start_serf(self):
        self.node.spawn_serf()
        self.node.wait_ready(timeout_s=TIMEOUT_S)

    def flush_snapshot(self):
        """Return whether the snapshot has the last event. Serf flushes it only when it adds a line."""
        with self.node.serf() as serf:
            list(serf.query("flush", filter_nodes=[self.node.name], timeout_s=0.6))
        line = f"event-clock: {statistic(self.node, 'event_time') - 1}\n"
        return line in (self.node.folder / "serf.snapshot").read_text()

    def wait_for_status(self, status):
        wait_for(
            lambda: all(other.members()[self.node.name] == status for other in self.others),
            TIMEOUT_S,
            f"{self.node.name} to be {status}",
        )

    def send(self, sender, note):
        """Send an event, and wait until gossip can no longer bring it to a node that returns."""
        with sender.serf() as serf:
            serf.event("note", note.encode(), coalesce=False)
        wait_for(
            lambda: not any(statistic(node, "event_queue") for node in (sender, *self.others)),
            TIMEOUT_S,
            f"the gossip about {note} to end",
        )

    def exchange_state(self, node):
        """Do what Serf's reconnect and its periodic synchronization do."""
        with node.serf() as serf:
            serf.join([other.bind_addr for other in self.cluster.nodes if other is not node], replay=True)

    def settle(self, note):
        """Wait until the node is back, and all handlers have received everything that they ever will."""
        wait_for(lambda: list(self.node.members().values()).count("alive") > 1, TIMEOUT_S, "the return")
        self.wait_for_status("alive")
        for node in self.cluster.nodes:
            self.exchange_state(node)
        self.send(self.seed, note)
        self.exchange_state(self.seed)
        wait_for(lambda: all(note in notes(node) for node in self.cluster.nodes), TIMEOUT_S, note)


def play(part, snapshot, settings, has_polity):
    config = SERF | SNAPSHOTS[snapshot]
    env = {"POLITY_TEND": "20", "POLITY_CONFIG": str(settings)}
    with NetCluster(SIZES[part], voters="none", serf_config=config, env=env) as cluster:
        return History(cluster, snapshot, has_polity).run()


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "snapshots",
    [("none", "kept"), pytest.param(("reset by a leave",), marks=pytest.mark.release)],
    ids=", ".join,
)
def test_handlers_receive_the_same_user_events_after_outages_with_and_without_polity(
    networks, snapshots, tmp_path
):
    settings = tmp_path / "polity.toml"
    settings.write_text("[voters]\nmax_voters = 3")
    cases = list(product(SIZES, snapshots))
    with ThreadPoolExecutor(2 * len(cases)) as pool:
        plain = {case: pool.submit(play, *case, settings, has_polity=False) for case in cases}
        with_polity = {case: pool.submit(play, *case, settings, has_polity=True) for case in cases}
    for case in cases:
        expected = plain[case].result()
        assert all(
            {"from-minority", "during-partition"} <= set(got) for got in expected["partition"].values()
        )
        assert with_polity[case].result() == expected, case
