"""Implements `polity watch`, which reports changes of holders to stdout, a command or a webhook."""

import hashlib
import json
import os
import sys

import click

from polity_cli.cli.common.new_node import offer_demo
from polity_cli.cli.common.options import Command, Location, expand_home_option, seconds_option, with_location
from polity_cli.cli.common.results import sentence
from polity_cli.cli.common.terminal import log_to_terminal, status_line
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.config.watch import WatchSettings, check_url
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure, check_role
from polity_cli.core.transport.served_serf import check_same_serf
from polity_cli.errors import SerfUnreachable
from polity_cli.preload import preload
from polity_cli.roles.watch.outbox import RoleChange
from polity_cli.roles.watch.sinks import LineSink, SinkClosed
from polity_cli.roles.watch.watcher import run_watcher
from polity_cli.roles.watch.webhook import read_secret
from polity_cli.system.shortage import end_on_shortage
from polity_cli.system.signals import StopSignal


@click.command(
    cls=Command,
    short_help="Report each change of a role's holder.",
    exits=(2, 3, 7, 8, 130),
    meanings={
        0: "stdout was closed, and there is no command or webhook to report to",
        3: "another watcher uses FILE",
        130: "stopped by SIGINT (143 by SIGTERM), which is the normal way to stop",
    },
    example="polity watch primary --state ~/primary.watch --exec 'logger -- \"$POLITY_HOLDER\"'",
)
@click.argument("roles", metavar="[ROLE...]", nargs=-1)
@click.option("--json", "as_json", is_flag=True, help="Print each change as one line of JSON.")
@click.option(
    "--state",
    callback=expand_home_option,
    metavar="FILE",
    help="Save progress in FILE, and continue from it after a restart.",
)
@click.option(
    "--since",
    metavar="ROLE=TERM",
    multiple=True,
    help="Report only the terms of ROLE after TERM, unless FILE already has a term for ROLE.",
)
@seconds_option("--every", 15.0, "How often to poll the voters, in case a Serf event was lost.")
@click.option("--exec", "command", metavar="CMD", help="Run CMD in a shell for each change.")
@seconds_option("--exec-timeout", 60.0, "Kill and retry CMD if it runs for longer than this.")
@click.option("--webhook", metavar="URL", help="Post each change to URL.")
@click.option(
    "--webhook-secret-file",
    callback=expand_home_option,
    metavar="FILE",
    help="Sign webhook requests with the secret in FILE.",
)
@seconds_option("--webhook-timeout", 10.0, "How long to wait for the webhook's answer.")
@click.option(
    "--no-events",
    is_flag=True,
    help="Only poll, and do not subscribe to Serf events. On nodes that use polity-hook, Serf can crash if "
    "a subscriber is killed.",
)
@with_location
def watch(
    roles: tuple[str, ...],
    as_json: bool,
    state: str | None,
    since: tuple[str, ...],
    every: float,
    command: str | None,
    exec_timeout: float,
    webhook: str | None,
    webhook_secret_file: str | None,
    webhook_timeout: float,
    no_events: bool,
    location: Location,
) -> int:
    """Report the holder of each ROLE (default: all roles) now, and again whenever it changes.

    Each change is reported at least once, in order for each role, and only after a quorum has confirmed it.
    No term is skipped as long as the voters still have it in their history.

    With --state, --exec or --webhook, a restarted watcher resumes where it stopped, even after `kill -9`. If
    you omit --state, it saves its progress in the state directory.

    CMD receives the environment variables POLITY_ROLE, POLITY_TERM, POLITY_HOLDER (empty if the role is
    vacant), POLITY_HOLDER_ADDRESS, POLITY_HOLDER_TAGS (JSON) and POLITY_NODE. It is retried until it exits
    with status 0. A webhook receives signed JSON, and is retried until it responds with a 2xx status.
    """
    for role in roles:
        check_role(role)
    last_terms = dict(_parse_since(text, roles) for text in since)
    if (webhook is None) != (webhook_secret_file is None):
        raise click.UsageError("--webhook and --webhook-secret-file must be given together")
    if webhook is not None and webhook_secret_file is not None:
        check_url(webhook)
        read_secret(webhook_secret_file)
    preload()
    settings = location.settings()
    watch_settings = WatchSettings(
        roles=roles,
        exec=command,
        exec_timeout_s=exec_timeout,
        webhook=webhook,
        secret_file=webhook_secret_file,
        webhook_timeout_s=webhook_timeout,
        every_s=every,
    )

    log_to_terminal()
    # If stdout was closed at the start, descriptor 1 may be any file.
    lines = None if sys.stdout is None else LineSink(1, _as_json if as_json else _as_text)
    if lines is None and not command and not webhook:
        return 0
    stop_signal = StopSignal()
    # Fail now if the address is wrong. Once it runs, the watcher waits for a Serf agent that is down.
    status_line.start()
    try:
        with connect_to_serf(settings) as serf:
            node = node_name(serf)
            check_same_serf(serf, settings, node)
    except SerfUnreachable as error:
        offer_demo(error, settings)
        raise
    status_line.stop()
    if state is None and (command or webhook):
        state = _default_state_file(watch_settings, settings, node)
    end_on_shortage()
    failure = run_watcher(
        settings,
        watch_settings,
        node=node,
        state=state,
        stop=stop_signal,
        since=last_terms,
        lines=lines,
        subscribes=not no_events,
    )
    if stop_signal.number:
        return 128 + stop_signal.number
    if isinstance(failure, SinkClosed):
        return 0  # the reader has closed stdout
    assert failure is not None
    raise failure


def _default_state_file(watch_settings: WatchSettings, settings: Settings, node: str) -> str:
    """Return the path of the state file, which differs for watchers with other roles, commands or URLs."""
    paths = []
    for roles in (watch_settings.roles, tuple(map(composed, watch_settings.roles))):
        name = hashlib.sha256(
            repr((roles, watch_settings.exec, watch_settings.webhook)).encode()
        ).hexdigest()[:16]
        paths.append(file_of(settings.state_dir, settings.namespace, node, f"{name}.watch"))
    # A stored file may be named after the roles as typed. It has undelivered changes, so it stays in use.
    as_typed, normalized = paths
    return as_typed if os.path.exists(as_typed) else normalized


def _parse_since(text: str, roles: tuple[str, ...]) -> tuple[str, int]:
    """Return the role and the term of `--since ROLE=TERM`; the role may contain a '='."""
    role, _, term = text.rpartition("=")
    role = composed(role)
    if not role or not (term.isascii() and term.isdigit()) or int(term) > MAX_TERM:
        raise click.UsageError(f"--since {text}: expected a role and a term, such as --since backup=7")
    if roles and role not in map(composed, roles):
        raise click.UsageError(f"--since {text}: {role} is not one of the watched roles")
    return check_role(role), int(term)


def _as_json(change: RoleChange) -> str:
    return json.dumps(change.data())


def _as_text(change: RoleChange) -> str:
    return f"{change.seen} {sentence(change.role, Tenure(change.term, change.holder, b''))}"
