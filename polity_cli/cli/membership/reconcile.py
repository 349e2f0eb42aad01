"""Implements the hidden command `polity voters tend`, which updates the voter list once."""

from contextlib import suppress
from functools import partial

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.interruption import Interruption
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.terminal import log_to_terminal
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.membership.reconcile import reconcile_until_settled
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.core.operations.log_copy import copy_logs
from polity_cli.errors import NoQuorum, NotFounded
from polity_cli.roles.run.halts import clear_lifted_halts
from polity_cli.roles.run.releasing.abandoned_roles import release_abandoned
from polity_cli.system.clock import monotonic, sleep

_TICK_S = 0.5
"""How often to check for a signal. When systemd stops Serf, it waits for this process too."""


@click.command("tend", cls=Command, exits=(2, 5, 6, 7, 8, 130), example="polity voters tend", hidden=True)
@with_options(timeout=60.0)
def reconcile(options: Options) -> int:
    """Update the voter list once to match the cluster, as `polity agent` does regularly.

    polity-hook starts this command when it receives queries. The command also releases the roles of any
    `polity run` processes that were killed on this node, deletes its lifted halts, and copies the roles' logs
    to a new voter.
    """
    with open_invocation("voters tend", options) as invocation:
        log_to_terminal(prefix="")
        session = invocation.connect(suppresses_hook_checks=True)
        settings = invocation.settings
        release_abandoned(session, settings)
        wait = partial(_sleep, invocation.interruption)
        try:
            # A single query starts this command on all nodes, so their own queries queue up at the hooks.
            with admitted(session, Caller.BYPASS, DEFAULT_TIMEOUT_S, expects_backlog=True):
                is_changed = reconcile_until_settled(
                    session, settings.reconcile, state_dir=settings.state_dir, wait=wait
                )
            if not session.has_agent:
                with suppress(NoQuorum, OSError):  # the next check tries again
                    copy_logs(session)
                    clear_lifted_halts(session, settings)
        except NotFounded:  # commands such as `polity doctor` query the hook even before bootstrapping
            is_changed = False
        return invocation.report(Answer({"outcome": "changed" if is_changed else "unchanged"}))


def _sleep(interruption: Interruption, seconds: float) -> bool:
    """Sleep for `seconds` or until a signal arrives, and return whether a signal has arrived."""
    end_s = monotonic() + seconds
    while not interruption.signal and (left_s := end_s - monotonic()) > 0:
        sleep(min(left_s, _TICK_S))
    return interruption.signal != 0
