"""Reads information that needs no other node: this node's name and the contents of its ledger.

Commands with `--cached` need no session, only this module.
"""

import os
from contextlib import closing, suppress
from functools import partial

from polity_cli.core.client.resolver import Resolver
from polity_cli.core.config.paths import file_of
from polity_cli.core.consensus.active_roles import ListKind, is_internal
from polity_cli.core.consensus.history import HistoryEntry, merged
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, MAX_TERM, Tenure, check_name
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.access import AgentAddress, token_of
from polity_cli.core.voter import active_names
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.schema import Damaged, ledger_error
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import BadInput, LedgerError, SerfProtocolError, Unfit
from polity_cli.serf.client import SerfClient

_LAST_CHARACTER = "\U0010ffff"


def node_name(serf: SerfClient) -> str:
    """Return the Serf agent's node name. Raises Unfit if it is not a valid name for a ledger."""
    name = serf.stats().get("agent", {}).get("name")
    if not name:
        raise SerfProtocolError("the Serf agent did not report its node name")
    try:
        return check_name(name, "node name", MAX_NODE_BYTES)
    except BadInput as error:
        raise Unfit(
            str(error), hint="restart the Serf agent with another name: serf agent -node=NAME"
        ) from error


def find_agent(serf: SerfClient, state_dir: str, namespace: str, node: str) -> AgentAddress:
    """Return the address of this node's `polity agent`, which is usable while `serf` is open."""
    path = file_of(state_dir, namespace, node, "socket")
    return AgentAddress(path, serf.addr, lambda: token_of(serf.members(), namespace, node))


def open_ledger(state_dir: str, namespace: str, node: str) -> Ledger:
    """Open this node's ledger. Raises Unfit if there is none that this user can read, and LedgerError."""
    path = ledger_path(state_dir, namespace, node)
    ledger = Ledger.open_existing(path, node) if os.access(path, os.R_OK | os.W_OK) else None
    if ledger is None:
        raise Unfit(
            f"{node} has no ledger that this user can read",
            hint="this node is not a voter, or its ledger (its record of votes) belongs to another user or "
            "is in another directory; omit --cached to query the voters",
        )
    return ledger


def entered_record(ledger: Ledger) -> VoterList | None:
    """Return the voter list that the local voter uses, or None if it belongs to no cluster."""
    me = ledger.me()
    if me.polity == NO_POLITY:
        return None
    data = ledger.record(me.digest)
    if data is None and ledger.me().digest != me.digest:
        return entered_record(ledger)  # the node has followed a rescue between the two reads
    if data is None or voter_list_codec.digest(data) != me.digest:
        raise ledger_error(Damaged("its voter list is missing or altered"), ledger.path)
    return voter_list_codec.decode_record(data)


def stored_voter_list(path: str, node: str) -> VoterList | None:
    """Return the voter list from the ledger at `path`, or None if it is unavailable."""
    with suppress(LedgerError):
        if ledger := Ledger.open_existing(path, node):
            with closing(ledger):
                return entered_record(ledger)
    return None


def voter_nodes(path: str, node: str) -> set[str] | None:
    """Return the voters' node names from the ledger at `path`, or None if they are unavailable."""
    record = stored_voter_list(path, node)
    return None if record is None else {voter.node for voter in record.voters}


def known_tenure(ledger: Ledger, role: str) -> Tenure:
    """Return the locally known tenure for a role name that a user typed. It may be out of date."""
    return _resolver(ledger).meant(stored_name(ledger, role))[1]


def tenure_in(ledger: Ledger, name: str) -> Tenure:
    """Return the latest tenure of the role that the ledger has under exactly this name."""
    register = ledger.register(name)
    if register.accepted.is_fast or register.confirmed_ballot > register.accepted:
        return register.confirmed
    return register.tenure


def stored_name(ledger: Ledger, role: str) -> str:
    """Return the name that the ledger has for a role, which may be another form of the same name."""
    return _resolver(ledger).name_of(role)


def _resolver(ledger: Ledger) -> Resolver:
    return Resolver(ledger.irregular_roles, partial(tenure_in, ledger))


def known_roles(ledger: Ledger) -> tuple[str, ...]:
    """Return all roles in the ledger, except polity's internal ones."""
    return tuple(role for role in ledger.roles(limit=-1) if not is_internal(role))


def current_roles(ledger: Ledger) -> list[str]:
    """Like `known_roles`, but without the locks and elected roles that have long been vacant."""
    return [role for role in active_names.all_of(ledger, ListKind.WITH_RECENT) if not is_internal(role)]


def roles_ignoring_case(ledger: Ledger, role: str) -> list[str]:
    """Return the roles in the ledger whose names differ from `role` at most in case and Unicode form."""
    name = composed(role)
    # Build the names letter by letter, and keep only the beginnings that some role has.
    starts = [""]
    for letter in name:
        longer = {start + variant for start in starts for variant in (letter, letter.lower(), letter.upper())}
        starts = [start for start in longer if ledger.roles_between(start, start + _LAST_CHARACTER, limit=1)]
    names = {*ledger.known_among(starts), *ledger.irregular_roles()}
    return sorted(other for other in names if composed(other).lower() == name.lower())


def known_history(ledger: Ledger, role: str, *, limit: int) -> list[HistoryEntry]:
    """Return the latest decided tenures of a role in the ledger, the newest first."""
    name, _ = _resolver(ledger).meant(stored_name(ledger, role))
    return merged([ledger.history(name, MAX_TERM, -1)])[:limit]
