"""Without a quorum, a large group sends one notification, and no node polls all the others."""

from collections import Counter
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config.notify import NotifySettings
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.spares import cluster_label
from polity_cli.doctor.notify import check_notify
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.notify import peers, service
from polity_cli.monitoring.notify.channel import Channel
from polity_cli.monitoring.notify.status_reader import StatusReader
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import POLITY, voter_id

VOTERS = first_record(POLITY, [Enrolled(voter_id(n), f"voter{n}") for n in (1, 2, 3)], SimpleMajority)
SPARES = [f"spare{number:02}" for number in range(40)]


class Outage:
    """All voters have failed. The `configured` spares have a [notify] table."""

    def __init__(self, patch, folder, spares, configured, has_booted=False):
        self.now_s = 0.0
        self.senders = []
        self.most_asked = Counter()
        self._node = ""
        label = cluster_label(VOTERS)
        self._members = [Node(entry.node, "failed", True, auto=label) for entry in VOTERS.voters]
        self._members += [Node(name, "alive", True, auto=label) for name in spares]
        replace_source(patch, monotonic=lambda: self.now_s)
        patch.setattr(Client, "session", lambda *_: nullcontext(self.session(self._node)))
        patch.setattr(service, "stored_voter_list", lambda *_: VOTERS)
        patch.setattr(service.files, "replace", lambda *_: None)
        patch.setattr(StatusReader, "poll", self._poll_status())
        patch.setattr(Channel, "send", lambda *_: self.senders.append(self._node))
        self.settings = Settings("", None, str(folder), "polity", None, notify=NotifySettings(exec="true"))
        self.services = {
            node: service.NotifyService(self.settings, node, lambda: True, Stop()) for node in configured
        }
        for each in self.services.values():
            each._restore()
            if not has_booted:
                each._become_idle()

    @staticmethod
    def _poll_status():
        error = NoQuorum("no voter answered")
        return lambda reader, is_wanted: reader._no_quorum(error, has_work=False) if is_wanted else None

    def session(self, node):
        def ask_agents(nodes, topic, body, deadline):
            self.most_asked[node] = max(self.most_asked[node], len(nodes))
            answering = [other for other in nodes if other in self.services and topic == peers.TOPIC]
            return [(other, self.services[other].topics[topic].answer(body)) for other in answering]

        return SimpleNamespace(node=node, members=lambda: self._members, ask_agents=ask_agents, stop=Stop())

    def run(self, rounds=50):
        for _ in range(rounds):
            self.now_s += service.ROUND_S
            for self._node, each in self.services.items():  # noqa: B020 - selects the session's node
                each._try_round()


@pytest.mark.parametrize("configured", [SPARES, SPARES[1::2], SPARES[-3:]], ids=["all", "half", "last"])
def test_one_spare_reports_the_loss_and_all_copy_the_incident(monkeypatch, tmp_path, configured):
    outage = Outage(monkeypatch, tmp_path, SPARES, configured)
    outage.run()
    assert outage.senders == configured[:1]
    assert max(outage.most_asked.values()) <= 8
    for each in outage.services.values():  # a rescue may make any of them send the all-clear
        assert {incident.kind for incident in each._notifier.journal.open} == {"no_quorum"}


@pytest.mark.parametrize("configured", [SPARES[2:], SPARES[-3:]], ids=["one active", "only reserves"])
@pytest.mark.parametrize("has_booted", [False, True])
def test_a_lone_sender_waits_a_minute_only_after_a_boot(monkeypatch, tmp_path, configured, has_booted):
    outage = Outage(monkeypatch, tmp_path, SPARES, configured, has_booted)
    outage.run(15)
    assert outage.senders == ([] if has_booted else configured[:1])


def test_a_reserve_does_not_take_the_outage_for_a_reboot_of_all_nodes(monkeypatch, tmp_path):
    monkeypatch.setattr(service, "boot_id", lambda: "boot")
    outage = Outage(monkeypatch, tmp_path, SPARES, SPARES)
    notifiers = [each._notifier for each in outage.services.values()]
    outage.run(3)
    assert all(notifier.state.is_fresh for notifier in notifiers)
    notifiers[0].restore(notifiers[0].journal.changed([notifiers[0]._outages.mark]))  # it has met a voter
    outage.run(3)
    assert not any(notifier.state.is_fresh for notifier in notifiers)


def test_in_a_small_group_every_spare_polls_all_others(monkeypatch, tmp_path):
    outage = Outage(monkeypatch, tmp_path, SPARES[:10], SPARES[:10])
    outage.run()
    assert len(outage.senders) == 1
    assert set(outage.most_asked.values()) == {9}


def test_doctor_knows_that_a_reserve_has_read_its_table(monkeypatch, tmp_path):
    outage = Outage(monkeypatch, tmp_path, SPARES, SPARES)
    outage.run(3)
    (finding,) = check_notify(outage.settings, outage.session(SPARES[-1]))
    assert finding.text == "notifications are sent by one of: spare00, spare01, spare02"
