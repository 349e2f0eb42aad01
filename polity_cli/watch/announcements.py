"""Wakes `polity watch` for the announcements that its node's agent receives over direct connections."""

from contextlib import closing, suppress

from polity_cli.client.connect import Dialer, connect_to_serf
from polity_cli.config.settings import Settings
from polity_cli.consensus.messages import NO_POLITY
from polity_cli.errors import SerfError
from polity_cli.serf.types import UserEvent
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.stop import Stop
from polity_cli.transport.announcements import EVENTS_WANTED_S, epoch_notice
from polity_cli.transport.direct import AgentLink, ask_and_listen
from polity_cli.transport.endpoint import peers_of
from polity_cli.transport.news import SUBSCRIBE_TO_ALL, announcement_in
from polity_cli.watch.poller import WakeUp
from polity_cli.wire import codec

_TICK_S = 1.0
"""How often the thread checks the stop flag."""
_RETRY_S = 0.25, 4.0
"""The first and longest reconnect delays. An agent restarts within a second, but some nodes have none."""
_REQUEST_EVENTS_EVERY_S = EVENTS_WANTED_S / 3


def follow_agent(settings: Settings, node: str, wake_up: WakeUp, poll_every_s: float, stop: Stop) -> None:
    """Receive the local agent's announcements until `stop` is set. Without an agent, request Serf events."""
    agent = Dialer().agent(settings, node)
    next_request = Deadline(_REQUEST_EVENTS_EVERY_S)
    failures = 0
    while not stop.is_set():
        with closing(AgentLink(agent, is_optional=True)) as link:
            if link.is_open:
                _receive_announcements(link, settings.namespace, node, wake_up, stop)
                failures = 0
                next_request = Deadline(_REQUEST_EVENTS_EVERY_S)
        polls_request_events = poll_every_s <= _REQUEST_EVENTS_EVERY_S and not agent.was_reached
        if not polls_request_events and not next_request.left_s():
            _ask_for_events(settings)
            next_request = Deadline(_REQUEST_EVENTS_EVERY_S)
        failures += 1
        stop.wait(backoff_s(failures, *_RETRY_S))


def _receive_announcements(link: AgentLink, namespace: str, node: str, wake_up: WakeUp, stop: Stop) -> None:
    for _, _, data in ask_and_listen(link, SUBSCRIBE_TO_ALL, [node], lambda: 0 if stop.is_set() else _TICK_S):
        if message := announcement_in(data or b""):
            wake_up.wake_for_event(UserEvent(namespace, 0, message, False), namespace)
        else:
            wake_up.wake_for_all()  # the subscription has begun, and earlier changes may have been missed


def _ask_for_events(settings: Settings) -> None:
    with suppress(SerfError), connect_to_serf(settings) as serf:
        if peers_of(serf, settings.namespace):
            query = codec.encode(epoch_notice(NO_POLITY, 0))
            list(serf.query(settings.namespace, query, timeout_s=_TICK_S))
