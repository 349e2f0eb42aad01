"""Permanently removes a node from its polity cluster, after two separate clusters were joined in Serf.

Votes in one cluster do not count in the other, and their histories cannot be merged, so one of them has to be
dissolved node by node. Each node first writes the roles and their terms to a file, because resources that use
terms as fencing tokens remember them. It then archives its ledger and creates an empty one. The remaining
cluster adds it like any new node.
"""

import json
import os
from time import gmtime, strftime
from typing import NamedTuple

from polity_cli.core.client.affiliations import read_affiliations
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.drain_marks import is_reserved
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.membership.bootstrap import blocked_bootstrap
from polity_cli.core.membership.group_rescue.notes import NoteStore
from polity_cli.core.membership.rescue import archive_before_following, reports_on
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.core.operations.voter_list import roll_call
from polity_cli.core.voter.backup import replace_voter
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError, NoQuorum, Unfit
from polity_cli.system import files
from polity_cli.system.clock import Deadline
from polity_cli.system.manual import manual_page

_ROLL_CALL_S = 3.0
"""The timeout for asking the voters which cluster they belong to.

It is long enough for hooks to reply, while leaving most of the timeout for reading the roles.
"""


class RoleState(NamedTuple):
    """The latest known tenure of a role. `source` is "quorum" if a quorum confirmed it, else "ledger"."""

    role: str
    tenure: Tenure
    source: str


class Inventory(NamedTuple):
    """What a node gives up when it leaves its cluster.

    Of the nodes that answered, `same` belong to this cluster and `others` to a different cluster. For a
    bootstrap that cannot finish, `epoch` is 0, `same` have accepted it, and `missing` are its absent voters.
    """

    polity: bytes
    epoch: int
    roles: tuple[RoleState, ...]
    same: tuple[str, ...]
    others: tuple[str, ...]
    missing: tuple[str, ...] = ()

    @property
    def is_unfinished(self) -> bool:
        return self.epoch == 0


class ArchivedFiles(NamedTuple):
    """The files with the old ledger and with the list of its roles."""

    ledger: str
    roles: str


def archive_if_followed(session: Session) -> str | None:
    """Return the path of the old ledger if this node has joined a rescued cluster by itself."""
    me = own_voter.identity(session)
    return None if me is None else archive_before_following(session.file_of("ledger"), me.polity)


def may_give_up_rescued(session: Session, settings: Settings, deadline: Deadline) -> bool:
    """Return whether the rescued cluster that this node follows has lost its quorum, or has a working rival.

    A cluster that it has replaced is no rival, because that is the one to dissolve after a rescue.
    """
    answers = read_affiliations(session.ask_agents, alive_nodes(session), deadline)
    own = answers.get(session.node)
    if own is None:
        return False
    rescue = NoteStore(settings, session.node).read().rescue_of(own.polity)
    replaced = set(rescue.predecessors if rescue else ())
    working = {answer.polity for answer in answers.values() if answer.has_quorum}
    return working - replaced != {own.polity}


def take_inventory(session: Session, *, deadline: Deadline) -> Inventory | None:
    """Return what this node would give up, or None if it belongs to no cluster and blocks no bootstrap.

    The tenures come from a quorum if the cluster still has one, and otherwise from this node's ledger. Raises
    Unfit if the node has no ledger.
    """
    me = own_voter.identity(session)
    if me is None:
        raise Unfit(
            f"{session.node} has no ledger that this user can write",
            hint="run this command as the user that runs `polity agent` or polity-hook (Serf's user), with "
            "the same --state-dir (POLITY_STATE_DIR), and check that the disk is not full",
        )
    if me.polity == NO_POLITY:
        return _unfinished_inventory(session)
    with session.ignoring_other_clusters():
        pages = roll_call(session, deadline.within(_ROLL_CALL_S))
        voter_list = session.voter_list(deadline=deadline)
        present = {page.voter for name, page in pages.items() if voter_list.node_of(page.voter) == name}
        has_quorum = voter_list.polity == me.polity and voter_list.is_quorum(frozenset(present))
        roles = _roles(session, deadline, ask=has_quorum)
    same = tuple(sorted(name for name, page in pages.items() if page.polity == me.polity))
    others = tuple(sorted(n for n, page in pages.items() if page.polity not in (me.polity, NO_POLITY)))
    return Inventory(me.polity, me.epoch, roles, same, others)


def _unfinished_inventory(session: Session) -> Inventory | None:
    blocked = blocked_bootstrap(session)
    if blocked is None or blocked.other is None or session.node not in blocked.accepted_by:
        return None
    return Inventory(blocked.other.polity, 0, (), blocked.accepted_by, (), blocked.missing)


def leave(ledger: Ledger, node: str, inventory: Inventory) -> ArchivedFiles:
    """Write the list of roles, archive the ledger, and start a new one. Raises Unfit and LedgerError."""
    path = ledger.path
    if reports_on(path, inventory.polity):
        raise Unfit(
            f"{node} belongs to a cluster created by `polity voters rescue`, which is the cluster to keep",
            hint="run `polity dissolve` on the nodes of the other cluster instead; see "
            f"{manual_page('operations/nodes.md')}. To dissolve this one anyway, first move the rescue "
            "report (a JSON file next to the ledger) away",
        )
    leased_s = ledger.work_leased_s()
    if leased_s:
        raise Unfit(
            f"a job or service may still be running on some node; its lease expires in {leased_s} s at most",
            hint="the other cluster could start a second copy. Stop all jobs and services of this cluster, "
            f"and try again in {leased_s} s. For a pinned service, see the rescue procedure in "
            + manual_page("operations/nodes.md"),
        )
    base = f"{path}.dissolved-{strftime('%Y-%m-%dT%H-%M-%SZ', gmtime())}"
    archived = ArchivedFiles(base, f"{base}.roles.json")
    report = {
        "node": node,
        "voter": ledger.me().voter.hex(),
        "polity": inventory.polity.hex(),
        "epoch": inventory.epoch,
        "roles": rows(inventory),
    }
    try:
        files.create(archived.roles, f"{json.dumps(report, indent=2)}\n".encode())
    except OSError as error:
        raise LedgerError(
            f"cannot write the list of roles: {error}",
            hint=f"nothing was changed; free some space for {archived.roles}",
        ) from error
    try:
        replace_voter(
            ledger, archived.ledger, cluster_id=NO_POLITY if inventory.is_unfinished else inventory.polity
        )
    except LedgerError:
        os.unlink(archived.roles)
        raise
    return archived


def rows(inventory: Inventory) -> list[dict[str, object]]:
    """Return the roles as JSON."""
    return [
        {"role": role, "holder": tenure.holder, "term": tenure.term, "source": source}
        for role, tenure, source in inventory.roles
    ]


def _roles(session: Session, deadline: Deadline, *, ask: bool) -> tuple[RoleState, ...]:
    """Return all roles that ever had a holder, from this node's ledger and, with `ask`, from a quorum."""
    cached = own_voter.tenures(session)
    roles = {
        role: RoleState(role, tenure, "ledger") for role, tenure in cached.items() if not tenure.is_initial
    }
    try:
        for role in session.roles(deadline=deadline) if ask else ():
            tenure = session.tenure_of(role, deadline=deadline)
            roles.pop(role, None)
            if not tenure.is_initial and not is_reserved(role):
                roles[role] = RoleState(role, tenure, "quorum")
    except NoQuorum:
        pass  # other nodes have left already, so only this node's ledger knows the rest
    return tuple(roles[role] for role in sorted(roles, key=str.encode))
