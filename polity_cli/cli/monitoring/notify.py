"""Implements `polity notify test`, which sends a test notification."""

import os
import socket

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, CommandGroup, Location, Options, json_option, with_location
from polity_cli.core.client.client import Client
from polity_cli.core.config.environment import SYSTEM_CONFIG, own_config_path
from polity_cli.core.config.settings import Settings
from polity_cli.doctor.agent_process import other_agent_user
from polity_cli.doctor.finding import OK
from polity_cli.doctor.notify import check_notify
from polity_cli.errors import BadConfiguration, PolityError, Unfit
from polity_cli.monitoring.notify.channel import Channel
from polity_cli.monitoring.notify.message import sample_message
from polity_cli.roles.watch.sinks import DeliveryFailed
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.signals import kill_children_on_fatal_signals
from polity_cli.system.stop import Stop
from polity_cli.system.waits import waiting_for

_RELOAD_S, _POLL_S = 5.0, 0.5
"""A test usually follows a reload, which even a busy agent finishes within `_RELOAD_S`."""


@click.group(
    cls=CommandGroup,
    short_help="Test the notification settings.",
    exits=(2,),
    example="polity notify test",
    no_args_is_help=False,
)
def notify() -> None:
    """Test the notifications that the voters send when a problem begins or ends."""


@notify.command(
    "test",
    cls=Command,
    short_help="Send a test message from this node.",
    exits=(2, 8, 130),
    meanings={8: "the [notify] table is missing or invalid, or the delivery failed"},
    example="polity notify test",
)
@json_option
@with_location
def send_test(as_json: bool, location: Location) -> int:
    """Send a test message using the [notify] settings, and call the heartbeat URL if one is set.

    The command sends the message itself, so it works without Serf or a quorum. It warns you if `polity agent`
    would not send real notifications.
    """
    kill_children_on_fatal_signals()
    with open_invocation("notify test", Options(as_json=as_json, location=location)) as invocation:
        settings = invocation.settings
        if (table := settings.notify) is None:
            raise BadConfiguration("the configuration has no [notify] table", hint=_how_to_add(settings))
        node, warnings = _ask_agents(settings)
        channel = Channel(table, node, Stop())
        where = f"in the [notify] table of {settings.file_with('notify')}"
        try:
            with waiting_for("the delivery of the test message"):
                channel.send(sample_message(table, node))
        except DeliveryFailed as error:
            hint = f"check {'exec' if table.exec else 'the URL and the format'} {where}"
            raise Unfit(f"the test message was not delivered: {error}", hint=hint) from None
        try:
            if channel.has_heartbeat:
                with waiting_for("the heartbeat URL"):
                    channel.call_heartbeat_url()
        except DeliveryFailed as error:
            text = f"the test message was delivered, but the heartbeat was not: {error}"
            raise Unfit(text, hint=f"check the heartbeat URL {where}") from None
        data = {"outcome": "sent", "node": node, "has_heartbeat": channel.has_heartbeat, "warnings": warnings}
        text = f"{node} has sent a test message{' and a heartbeat' * channel.has_heartbeat}"
        return invocation.report(Answer(data, text, note=". ".join(warnings)))


def _how_to_add(settings: Settings) -> str:
    """Return where [notify] belongs, which is a file that the agent reads."""
    if SYSTEM_CONFIG not in settings.config_files and (user := other_agent_user(settings)):
        return f"run this command as {user}, because `polity agent` reads that user's configuration file"
    is_system_wide = other_agent_user(settings) or (os.geteuid() == 0 and not settings.config)
    path = SYSTEM_CONFIG if is_system_wide else own_config_path(settings.config_files, os.environ)
    return f"add [notify] with a url to {path}"


@waiting_for("the agents to confirm that they send notifications")
def _ask_agents(settings: Settings) -> tuple[str, list[str]]:
    """Return this node's name, and warnings about anything that keeps the agents from sending."""
    try:
        with Client(settings, uses_ledger=False) as client, client.session() as session:
            reloaded = Deadline(_RELOAD_S)
            while (
                findings := [finding for finding in check_notify(settings, session) if finding.level != OK]
            ) and reloaded.left_s():
                sleep(_POLL_S)
            return session.node, [f"{finding.text}; {finding.advice}" for finding in findings]
    except PolityError as error:
        return socket.gethostname(), [f"cannot check whether `polity agent` sends notifications: {error}"]
