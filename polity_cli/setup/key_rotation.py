"""Replaces the encryption key of a running Serf cluster, if every node can keep the new one."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.errors import Busy, Drained, LostElection, NotFounded, SerfTimeout, StillWorking, Unfit
from polity_cli.library.hold import Hold
from polity_cli.monitoring.reports.serf_setup import KEYRING_TOPIC, KeyringState, inspect_keyring
from polity_cli.roles.run.spec import BlockSpec, Bounds, RunSpec
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import SerfKeyError
from polity_cli.setup.keys import new_key
from polity_cli.setup.scout import SCOUT_PREFIX
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop

_LOCK = "polity-rotate-key"
_STEP_S = 60.0
"""The timeout of a step. Serf itself waits up to 12 s for the answers of 1,000 nodes on a LAN."""
_ASK_S = 15.0
"""The timeout for the agents' answers. It allows for a first connection to each of 1,000 nodes."""


class KeyRotation(NamedTuple):
    """The result of a rotation: how many nodes use the new key, and this node's file with it, if known."""

    nodes: int
    keyring: str


def replace_keys(settings: Settings, *, force: bool, allows_unverified: bool) -> KeyRotation:
    """Make a new key the only one. Raises PolityError.

    `force` accepts nodes that are down, and `allows_unverified` those that are open or cannot be checked.
    """
    with connect_to_serf(settings) as serf, Client(settings) as client:
        if serf.stats().get("serf", {}).get("encrypted") != "true":
            raise Unfit("Serf has no encryption key to replace", hint="`polity doctor` shows how to add one")
        with client.session() as session:
            states = _read_states(session, serf, settings)
            _check_nodes(states, [] if force else _down_nodes(session, states), allows_unverified)
        with _exclusively(client), _advice_on_failure():
            old_keys = serf.list_keys(timeout_s=_STEP_S).keys
            # Installing a key that the nodes have already changes nothing, but makes Serf write its keyring.
            serf.install_key(max(old_keys, key=old_keys.__getitem__), timeout_s=_STEP_S)
            with client.session() as session:
                _check_written(states, _read_states(session, serf, settings), allows_unverified)
                keyring = states[session.node].path
            return KeyRotation(_switch_to(serf, new_key(), old_keys), keyring)


def _read_states(session: Session, serf: SerfClient, settings: Settings) -> dict[str, KeyringState]:
    """Return the state of each live node."""
    alive = sorted(alive_nodes(session))
    answers = dict(session.ask_agents(alive, KEYRING_TOPIC, {}, Deadline(_ASK_S)))
    states = {node: KeyringState.of(answers.get(node, {})) for node in alive}
    if not states.get(session.node, KeyringState()).is_known:  # no agent may run here, or it may see less
        states[session.node] = inspect_keyring(settings, serf, session.node)
    return states


def _down_nodes(session: Session, states: Mapping[str, KeyringState]) -> list[str]:
    """Return the nodes that would miss the key, including those that have left, as they do for a reboot."""
    known = {node for state in states.values() for node in state.down if not node.startswith(SCOUT_PREFIX)}
    with suppress(NotFounded):  # the lock will bootstrap the cluster
        voter_list = answering_voters(session, deadline=Deadline(DEFAULT_TIMEOUT_S)).voter_list
        known.update(voter.node for voter in voter_list.voters)
    return sorted(known - states.keys())


def _check_nodes(states: Mapping[str, KeyringState], down: list[str], allows_unverified: bool) -> None:
    """Raise Unfit with all the obstacles, so that the operator can remove them in one round."""
    unverified = {} if allows_unverified else states
    obstacles = [
        (
            down,
            "these nodes are down and would miss it",
            "start the nodes that are down, or add --force to lock them out until they get the new key",
        ),
        (
            [node for node, state in states.items() if state.has_fixed_key],
            "a restart would bring back Serf's encrypt_key on these nodes",
            'save the present key as ["KEY"] in a private file, replace encrypt_key with that keyring_file, '
            "and restart Serf",
        ),
        (
            [node for node, state in unverified.items() if state.is_open],
            "every local user could read it on these nodes, which have no RPC token",
            "run `polity protect` on the nodes without a token, or add --allow-unverified",
        ),
        (
            [node for node, state in unverified.items() if not state.is_known],
            "polity cannot check whether these nodes would save it",
            "a node can be checked only while its `polity agent` is running, in this version, as root or as "
            "the user of Serf. If you are sure that Serf has a keyring_file and an RPC token there, add "
            "--allow-unverified",
        ),
    ]
    if found := [(f"{cause}: {', '.join(nodes)}", hint) for nodes, cause, hint in obstacles if nodes]:
        raise Unfit(
            f"the key was not changed, because {'; and '.join(cause for cause, _ in found)}",
            hint=". Also, ".join(hint for _, hint in found),
        )


def _check_written(
    before: Mapping[str, KeyringState], after: Mapping[str, KeyringState], allows_unverified: bool
) -> None:
    """Raise Unfit unless each node has just written its keyring. Its configuration alone is no proof."""
    _check_nodes(after, [], allows_unverified)  # a node may have joined, or stopped answering
    unwritten = [
        node
        for node, state in after.items()
        if state.path and node in before and state.written_ns == before[node].written_ns
    ]
    if unwritten:
        raise Unfit(
            "the key was not changed, because Serf does not write the keyring_file of its configuration on "
            f"these nodes: {', '.join(unwritten)}",
            hint="restart Serf there, so that it reads that setting",
        )


@contextmanager
def _exclusively(client: Client) -> Iterator[None]:
    """Hold a cluster-wide lock. Overlapping rotations remove each other's keys, which splits the cluster."""
    lock = Hold(RunSpec(_LOCK, BlockSpec(), Bounds(), takes_over=True), client, Stop())
    try:
        lock.acquire()
    except Busy, LostElection:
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


@contextmanager
def _advice_on_failure() -> Iterator[None]:
    try:
        yield
    except (SerfKeyError, SerfTimeout) as error:
        advice = "The cluster keeps working. When all nodes answer, run this command again"
        error.hint = ". ".join(filter(None, [error.hint if isinstance(error, SerfKeyError) else "", advice]))
        raise


def _switch_to(serf: SerfClient, key: str, old_keys: Iterable[str]) -> int:
    """Replace the keys, and return the number of nodes.

    Each step starts only after all live nodes have confirmed the previous one, so they can always decrypt
    each other's messages.
    """
    serf.install_key(key, timeout_s=_STEP_S)
    count = serf.use_key(key, timeout_s=_STEP_S).num_resp
    for old_key in old_keys:
        serf.remove_key(old_key, timeout_s=_STEP_S)
    return count
