"""Replaces the encryption key of a running Serf cluster."""

from collections.abc import Iterator
from contextlib import contextmanager

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.shell import shell_word
from polity_cli.errors import Busy, Drained, LostElection, SerfTimeout, StillWorking, Unfit
from polity_cli.library.hold import Hold
from polity_cli.roles.run.spec import BlockSpec, Bounds, RunSpec
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import SerfKeyError
from polity_cli.setup.keys import new_key
from polity_cli.system.stop import Stop

_LOCK = "polity-rotate-key"
_STEP_S = 60.0
"""The timeout of a step. Serf itself waits up to 12 s for the answers of 1,000 nodes on a LAN."""


def replace_keys(serf: SerfClient, settings: Settings, *, force: bool) -> int:
    """Make a new key the only one, and return the number of nodes. Raises PolityError.

    Each step starts only after all live nodes have confirmed the previous one, so they can always decrypt
    each other's messages.
    """
    _check_keyring(serf, settings)
    # A node that shuts down cleanly, as for a reboot, shows as left rather than failed.
    absent = sorted(member.name for member in serf.members() if member.status != MemberStatus.ALIVE)
    if absent and not force:
        raise Unfit(
            f"the key was not changed, because these nodes are down and would miss it: {', '.join(absent)}",
            hint="start them first, or add --force. They are then locked out until you run `polity join` "
            "on them",
        )
    with _exclusively(settings):
        return _switch_to(serf, new_key())


@contextmanager
def _exclusively(settings: Settings) -> Iterator[None]:
    """Hold a cluster-wide lock. Overlapping rotations remove each other's keys, which splits the cluster."""
    with Client(settings) as client:
        lock = Hold(RunSpec(_LOCK, BlockSpec(), Bounds(), takes_over=True), client, Stop())
        try:
            lock.acquire()
        except (Busy, LostElection):
            raise StillWorking(
                "this command changed nothing, because another `polity rotate-key` is running",
                hint=f"one run is enough for all nodes. `polity who {shell_word(_LOCK)}` shows its node",
            ) from None
        except Drained as error:
            error.hint = "the key was not changed. Run this command on another node"
            raise
        try:
            yield
        finally:
            lock.release()


def _switch_to(serf: SerfClient, key: str) -> int:
    try:
        old_keys = serf.list_keys(timeout_s=_STEP_S).keys
        serf.install_key(key, timeout_s=_STEP_S)
        count = serf.use_key(key, timeout_s=_STEP_S).num_resp
        for old_key in old_keys:
            serf.remove_key(old_key, timeout_s=_STEP_S)
    except (SerfKeyError, SerfTimeout) as error:
        advice = "The cluster keeps working. When all nodes answer, run this command again"
        error.hint = ". ".join(filter(None, [error.hint if isinstance(error, SerfKeyError) else "", advice]))
        raise
    return count


def _check_keyring(serf: SerfClient, settings: Settings) -> None:
    if serf.stats().get("serf", {}).get("encrypted") != "true":
        raise Unfit("Serf has no encryption key to replace", hint="`polity doctor` shows how to add one")
    config = read_serf_config(settings.rpc_addr)
    if config.uid is not None and (source := config.source_of("encrypt_key")):
        raise Unfit(
            f"the key was not changed, because a restart would bring back the encrypt_key in {source}",
            hint='on every node, save the key as ["KEY"] in a private file, replace encrypt_key with that '
            "keyring_file, and restart Serf",
        )
