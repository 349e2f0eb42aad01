"""What a node knows without asking other nodes: its name, and the content of its ledger.

Commands with `--cached` need no session, only this module.
"""

import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress

from polity_cli.client.explain import shell_word
from polity_cli.config.paths import file_of
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.history import HistoryEntry, merged
from polity_cli.consensus.messages import NO_POLITY
from polity_cli.consensus.names import composed, forms_of, look_alikes
from polity_cli.consensus.tenure import MAX_NODE_BYTES, MAX_TERM, Tenure, check_name, check_role
from polity_cli.errors import BadInput, LedgerError, SerfProtocolError, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.transport.access import AgentAddress, token_of
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.wire import electorate_codec


def node_name(serf: SerfClient) -> str:
    """The name of the agent's node. Raises Unfit if no ledger can have that name."""
    name = serf.stats().get("agent", {}).get("name")
    if not name:
        raise SerfProtocolError("the agent does not report its node's name")
    try:
        return check_name(name, "node name", MAX_NODE_BYTES)
    except BadInput as error:
        raise Unfit(str(error), hint="give the agent another name: serf agent -node=NAME") from error


def find_agent(serf: SerfClient, state_dir: str, namespace: str, node: str) -> AgentAddress:
    """The address of this node's `polity agent`, for as long as `serf` is open."""
    path = file_of(state_dir, namespace, node, "socket")
    return AgentAddress(path, serf.addr, lambda: token_of(serf.members(), namespace, node))


def open_ledger(state_dir: str, namespace: str, node: str) -> Ledger:
    """Open this node's ledger. Raises Unfit if there is none that this user can read, and LedgerError."""
    path = ledger_path(state_dir, namespace, node)
    ledger = Ledger.open_existing(path, node) if os.access(path, os.R_OK | os.W_OK) else None
    if ledger is None:
        raise Unfit(
            f"{node} has no ledger that this user can read",
            hint="this node is no voter, or its ledger is in another directory (--state-dir, "
            "POLITY_STATE_DIR); without --cached the voters are asked",
        )
    return ledger


def entered_record(ledger: Ledger) -> Electorate | None:
    """The record of the electorate that this node's voter has entered; None if it belongs to no polity."""
    me = ledger.me()
    data = ledger.record(me.digest) if me.polity != NO_POLITY else None
    return electorate_codec.decode_record(data) if data else None


def stored_electorate(path: str, node: str) -> Electorate | None:
    """The record of the electorate in the ledger at `path`; None if the ledger cannot tell."""
    with suppress(LedgerError):
        if ledger := Ledger.open_existing(path, node):
            with closing(ledger):
                return entered_record(ledger)
    return None


def enrolled_nodes(path: str, node: str) -> set[str] | None:
    """The nodes of the electorate by the ledger at `path`; None if the ledger cannot tell."""
    record = stored_electorate(path, node)
    return None if record is None else {voter.node for voter in record.voters}


def known_tenure(ledger: Ledger, role: str) -> Tenure:
    """The latest tenure of a role that a person has named, which may be out of date."""
    return tenure_in(ledger, _meant_name(ledger, role))


def tenure_in(ledger: Ledger, name: str) -> Tenure:
    """The latest tenure of the role that the ledger has under exactly this name."""
    register = ledger.register(name)
    if register.accepted.is_fast or register.confirmed_ballot > register.accepted:
        return register.confirmed
    return register.tenure


def stored_name(ledger: Ledger, role: str) -> str:
    """The name that the ledger has for a role, which may be another form of the same name."""
    check_role(role)
    if role.isascii():
        return role
    tenures = {form: tenure_in(ledger, form) for form in forms_of(role, known_roles(ledger))}
    return current_form(tenures) or composed(role)


def _meant_name(ledger: Ledger, role: str) -> str:
    """The name that the ledger has for the role that a person means; see `role_names.py`."""
    name = stored_name(ledger, role)
    if not tenure_in(ledger, name).is_unused:
        return name
    return only_look_alike(name, known_roles(ledger), lambda other: tenure_in(ledger, other)) or name


def only_look_alike(role: str, stored: Iterable[str], tenure_of: Callable[[str], Tenure]) -> str | None:
    """Return the role in use among the `stored` roles that looks like `role` but has another name.

    Raises BadInput if there are several.
    """
    alike = [name for name in look_alikes(role, stored) if not tenure_of(name).is_unused]
    if len(alike) > 1:
        raise BadInput(
            f"{len(alike)} roles look like {role}: {' and '.join(map(shell_word, alike))}",
            hint="their names have invisible characters: copy the one you mean from here",
        )
    return alike[0] if alike else None


def known_roles(ledger: Ledger) -> tuple[str, ...]:
    """Every role in the ledger."""
    return tuple(ledger.roles(limit=-1))


def known_history(ledger: Ledger, role: str, *, limit: int) -> list[HistoryEntry]:
    """The latest decided tenures of a role in the ledger, the newest first."""
    return merged([ledger.history(_meant_name(ledger, role), MAX_TERM, -1)])[:limit]


def current_form(
    tenures: Mapping[str, Tenure], *, holder: str | None = None, forgets: bool = False
) -> str | None:
    """Return the form of a name that a command means, or None if no node has held any.

    `tenures` has the forms in the order of `forms_of`. A command means the first form that is held, or with a
    `holder` the first form which that node holds. A command that `forgets` a role means the last vacant form.
    """
    used = {form: tenure for form, tenure in tenures.items() if tenure.term}
    if forgets:
        wanted = [form for form, t in reversed(used.items()) if t.is_vacant and not t.is_forgotten]
    else:
        wanted = [form for form, t in used.items() if not t.is_vacant and holder in (None, t.holder)]
    return next(iter((*wanted, *used)), None)
