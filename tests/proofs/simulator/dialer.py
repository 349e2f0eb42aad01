"""What the simulators give the shipped `Client` in place of sockets, files and threads."""

from typing import NamedTuple

from polity_cli.core.client.connect import Dialer
from polity_cli.core.config.paths import file_of
from polity_cli.core.transport.access import AgentAddress
from polity_cli.serf.types import Ack


class SimDialer(Dialer):
    """A subclass adds `serf`, `network` and `ledger`. No agent has a socket, so none has news or reports."""

    has_reports = False

    def agent(self, settings, node, serf=None):
        return AgentAddress(file_of(settings.state_dir, settings.namespace, node, "socket"))

    def news(self, agent, node):
        return NoNews()

    def is_disk_hung(self, settings, limit_s):
        return False

    def is_shutting_down(self, limit_s=1.0):
        return False

    def ask_agents(self, settings, serf, agent, nodes, message, deadline):
        return iter(())

    send_to_agents = ask_agents

    def in_background(self, name, work):
        work()


class SimSerf:
    """The part of a connection to Serf that has nothing to simulate."""

    closed = False

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def close(self):
        pass

    def event(self, name, payload):
        pass

    def query(self, name, *, filter_nodes, **options):
        """Acknowledge every ping. That is the worst case, in which a node dies just after it has answered."""
        return [Ack(node) for node in filter_nodes]

    def set_timeout(self, timeout_s):
        pass


class GivenLedger(NamedTuple):
    """Stands for `OwnLedger`. `current` returns the ledger, or None."""

    current: object

    def close(self):
        pass


class NoNews:
    def subscribe(self, subscription, role):
        pass

    def unsubscribe(self, subscription, role):
        pass

    def cancel(self, subscription):
        pass

    def wait(self, subscription, timeout_s, stop):
        stop.wait(timeout_s)
        return {}

    def close_inherited(self):
        pass
