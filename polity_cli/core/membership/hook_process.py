"""Reconnects to missing voters (`rejoin.py`) on a node that uses `polity-hook` instead of the agent.

Such a node should run no daemon other than Serf, so this process exits once the node sees a quorum, and has
dealt with the absent voters whose ports are open. Any others then have no quorum, and try from their side.
"""

import os
import sys
from collections.abc import Callable
from contextlib import closing, suppress

from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.config.settings import Settings, load
from polity_cli.core.membership.rejoin import RETRY_S, Rejoiner
from polity_cli.core.voter.hook_log import log_as_hook
from polity_cli.errors import BadConfiguration, PolityError, SerfTimeout, SerfUnreachable
from polity_cli.system.log import logger
from polity_cli.system.signals import StopSignal


def main(state_dir: str, namespace: str) -> None:
    log_as_hook()
    try:
        with suppress(SerfUnreachable):  # when Serf restarts, it runs the hook again
            rejoin_until_quorum(_settings(state_dir, namespace), StopSignal().wait)
    except (PolityError, OSError) as error:
        logger.error("cannot reconnect to missing voters: %s", error)
        sys.exit(1)


def rejoin_until_quorum(settings: Settings, wait: Callable[[float], bool]) -> None:
    """Reconnect to missing voters until this node sees a quorum.

    `wait(seconds)` sleeps, and returns True if the caller wants to stop. Raises SerfError and OSError.
    """
    # Without its state directory the node was removed, and another cluster's Serf may have its address.
    while settings.reconcile.tend_every_s and os.path.isdir(settings.state_dir):
        with (
            suppress(SerfTimeout),
            connect_to_serf(settings) as serf,
            # Serf may have restarted while this process had the lock, so that the hook started no other.
            suppress(SerfUnreachable),
            closing(Rejoiner(serf, settings.state_dir, settings.namespace)) as rejoiner,
        ):
            while rejoiner.try_lock():
                had_quorum = rejoiner.view().has_quorum
                # The round that finds a quorum also saves its addresses in the address book.
                has_absent = rejoiner.reconnect_absent()
                if not has_absent or (had_quorum and not rejoiner.awaits_voter) or wait(RETRY_S):
                    break
            return
        if wait(RETRY_S):
            return


def _settings(state_dir: str, namespace: str) -> Settings:
    """Load the settings, including the configuration file.

    The member event handler hides that file from the hook, but its [voters] section applies here.
    """
    if os.environ.get("POLITY_CONFIG") == os.devnull:
        del os.environ["POLITY_CONFIG"]
    try:
        return load(state_dir=state_dir, namespace=namespace)
    except BadConfiguration as error:
        logger.warning("using the default settings to reconnect to missing voters: %s", error)
        return load(state_dir=state_dir, namespace=namespace, config=os.devnull)


if __name__ == "__main__":
    main(*sys.argv[1:])
