"""Divides a move into the steps after which a node can fail."""

from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.consensus import messages
from polity_cli.core.transport.direct import PING
from polity_cli.core.transport.sightings import WON
from polity_cli.core.wire import codec
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulator.ports import SimLink


class MoveStep(NamedTuple):
    text: str
    is_command_write: bool


class StepCounter:
    """Lists each request of the command, each write by any process, and each start or stop of the service.

    A command that waits repeats its reads, so the same read counts only once between two writes of its own.
    """

    def __init__(self, on_step):
        self.steps = []
        self.is_counting = False
        self.command = None
        self._on_step = on_step
        self._reads = set()

    def set_up(self, patch):
        ask_voters = SimLink.ask
        ask_agents = Client.dialer.ask_agents

        def counting_ask_voters(link, data, *arguments, **options):
            if self.is_counting and data not in (WON, PING):
                self._note_message(codec.decode_message(data))
            return ask_voters(link, data, *arguments, **options)

        def counting_ask_agents(*arguments):
            self._note_read("asks for reports")
            return ask_agents(*arguments)

        patch.setattr(SimLink, "ask", counting_ask_voters)
        patch.setattr(Client.dialer, "ask_agents", counting_ask_agents)

    def note(self, text, *, is_command_write=False):
        if self.is_counting:
            self.steps.append(MoveStep(text, is_command_write))
            self._on_step(len(self.steps) - 1)

    def _note_message(self, message):
        if isinstance(message, messages.Announce):
            return  # the sender does not wait for an answer, so this coincides with its next step
        text = f"sends {type(message).__name__} {getattr(message, 'role', '')}"
        if not isinstance(message, messages.Accept | messages.Stand):
            self._note_read(text)
        elif current() is self.command:
            self._reads.clear()
            self.note(f"the command {text}", is_command_write=True)
        else:
            self.note(f"{current().node} {text}")

    def _note_read(self, text):
        if current() is self.command and text not in self._reads:
            self._reads.add(text)
            self.note(f"the command {text}")
