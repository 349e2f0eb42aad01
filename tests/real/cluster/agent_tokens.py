"""Serf keys for tests, and waits for an agent's token and log."""

import base64

from polity_cli.core.transport.access import token_of
from polity_cli.devcluster import wait_for

OLD_KEY, NEW_KEY = (base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2))


def logged(node, text, times=1):
    wait_for(lambda: node.voter_log.read_text().count(text) >= times, 30, f"{text!r} in the agent's log")


def token(node):
    def read():
        with node.serf() as serf:
            return token_of(serf.members(), "polity", node.name)

    wait_for(read, 30, "the agent's tag")
    return read()
