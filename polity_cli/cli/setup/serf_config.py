"""Implements `polity serf-config`, which prints the Serf configuration for a voter."""

import json
import os
from collections.abc import Iterator
from contextlib import suppress

import click

from polity_cli.cli.common.answer import Answer, report
from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.serf_handler import state_dir_obstacle
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.core.config.voter_tag import tag_obstacle
from polity_cli.core.voter.serf_handlers import event_handlers
from polity_cli.errors import PolityError
from polity_cli.serf.config import read_serf_config


@click.command(
    "serf-config",
    cls=Command,
    short_help="Print the configuration that makes a Serf node a voter.",
    exits=(2, 8),
    example="polity serf-config > /etc/serf/polity.json",
)
@click.option(
    "--agent", "for_agent", is_flag=True, help="Omit the event handlers, for a node that runs `polity agent`."
)
@click.option("--no-tag", is_flag=True, help="Omit the voter tag, for a Serf agent that uses a tags_file.")
@with_location
def serf_config(for_agent: bool, no_tag: bool, location: Location) -> int:
    """Print the Serf configuration that makes a node a voter, as JSON for `serf agent -config-file`.

    The output sets the voter tag. Without --agent, it also installs polity-hook, the event handler that votes
    and records which nodes leave. If polity's configuration has [roles.NAME] tables, the hook also runs when
    a node fails, so that it can take over roles. Serf merges the file with its other configuration files. The
    Serf agent does not have to be running.

    Serf refuses to start if its configuration has both tags and a tags_file, or more than 512 bytes of tags.
    The command checks the running Serf agent's configuration, or else /etc/serf, for both cases. If
    necessary, it omits the tag and explains what to do.
    """
    try:
        answer = _configuration(location.settings(), for_agent, no_tag)
    except PolityError:
        # The shell has already emptied the file, and Serf does not start with an empty file.
        with suppress(OSError):
            if os.readlink("/proc/self/fd/1").endswith(".json"):
                os.write(1, b"{}\n")
        raise
    return report(answer, as_json=False)


def _configuration(settings: Settings, for_agent: bool, no_tag: bool) -> Answer:
    obstacle = "" if no_tag else tag_obstacle(settings)
    config: dict[str, object] = {} if no_tag or obstacle else {"tags": {settings.namespace: "voter"}}
    note = ""
    if for_agent:
        direct = settings.direct or DirectSettings()
        if direct.enabled:
            note = f"open TCP port {direct.port} between the voters, in addition to Serf's own port"
    else:
        note = "\n".join(_notes_for_hook(settings))
        config["event_handlers"] = event_handlers(settings)
    if obstacle:
        note = f"{note}\nthe voter tag was left out of this output. {obstacle}".lstrip()
    elif for_agent and not no_tag:  # the setting may be in a file that this process cannot find or read
        note = f"{note}\nif Serf uses a tags_file, it will not start with this output: use --no-tag".lstrip()
    return Answer({}, json.dumps(config, indent=2), note=note)


def _notes_for_hook(settings: Settings) -> Iterator[str]:
    """Yield what would keep the hook from working with the Serf agent of this machine."""
    serf = read_serf_config(settings.rpc_addr)
    address = serf.text("rpc_addr")
    if serf.uid is None and settings.rpc_addr == DEFAULT_RPC_ADDR and address not in ("", DEFAULT_RPC_ADDR):
        yield f"Serf's configuration has the RPC address {address}: run this command again with --rpc-addr"
    if settings.rpc_auth and not settings.rpc_auth_file:
        yield (
            "the token in SERF_RPC_AUTH is not part of this output: set that variable for Serf too, or save "
            "the token in a file and use --rpc-auth-file"
        )
    elif serf.text("rpc_auth") and not settings.rpc_auth_file:
        yield "Serf requires an RPC token: save it in a file, and pass that file with --rpc-auth-file"
    if obstacle := state_dir_obstacle(settings, serf.uid):
        yield obstacle
