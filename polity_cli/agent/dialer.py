"""Connects all parts of the agent to one snapshot of Serf's members."""

from typing import override

from polity_cli.core.client.connect import Dialer, open_client
from polity_cli.core.config.settings import Settings
from polity_cli.serf.member_snapshot import SnapshotClient


class AgentDialer(Dialer):
    """Opens Serf connections that share their member list."""

    samples_spares = True

    @override
    def serf(self, settings: Settings, limit_s: float) -> SnapshotClient:
        return open_client(SnapshotClient, settings, limit_s)
