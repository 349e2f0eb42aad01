"""`polity voters tend`, a hidden command: changes the electorate to match the cluster, once."""

import logging
from time import monotonic, sleep

import click

from polity_cli.cli.command import Answer, Invocation, run_in_session
from polity_cli.cli.options import Command, Options, with_options
from polity_cli.errors import NotFounded
from polity_cli.membership.reconcile import reconcile_until_settled
from polity_cli.run.left_over import give_back
from polity_cli.system.log import log_to

_TICK_S = 0.5
"""How quickly to notice a signal. When systemd stops Serf, it waits for this process too."""


@click.command("tend", cls=Command, exits=(2, 5, 6, 7, 8, 130), example="polity voters tend", hidden=True)
@with_options(timeout=60.0)
def reconcile(options: Options) -> None:
    """Change the electorate to match the cluster, once, as `polity agent` does regularly.

    The hook starts this command when other commands ask its voter. The command also gives back the roles of
    runs that were killed on this node.
    """

    def work(invocation: Invocation) -> Answer:
        session, settings = invocation.session, invocation.settings

        def wait(seconds: float) -> bool:
            end_s = monotonic() + seconds
            while not invocation.interruption.signal and (left_s := end_s - monotonic()) > 0:
                sleep(min(left_s, _TICK_S))
            return invocation.interruption.signal != 0

        log_to(logging.StreamHandler())
        give_back(session, settings)
        try:
            is_changed = reconcile_until_settled(
                session, settings.reconcile, state_dir=settings.state_dir, wait=wait
            )
        except NotFounded:  # commands such as `polity doctor` ask the hook before the founding too
            is_changed = False
        return Answer({"command": "voters tend", "outcome": "changed" if is_changed else "unchanged"})

    run_in_session("voters tend", options, work)
