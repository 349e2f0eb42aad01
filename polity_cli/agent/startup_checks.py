"""Checks that must pass before the agent votes."""

from polity_cli.core.client.local import node_name
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.process import bound_host
from polity_cli.system.interfaces import is_local


def check_address(serf: SerfClient, rpc_addr: str) -> None:
    """Raise SerfUnreachable if Serf uses an address that this machine lacks.

    With ip_nonlocal_bind, Serf on a cloned machine can start with the address of the original.
    """
    node = node_name(serf)
    for me in serf.members():
        if me.name == node and not is_local(me.addr) and bound_host(rpc_addr, me.port) == me.addr:
            raise SerfUnreachable(
                f"the Serf agent uses the address {me.addr}, which is not configured on this machine; "
                "run `polity doctor`"
            )


def check_ledger(ledger: Ledger) -> None:
    """Raise LedgerError if the ledger is damaged or read-only, before the agent reports that it votes."""
    problems = ledger.check()
    if problems:
        raise LedgerError(
            f"the ledger {ledger.path} is damaged: {problems[0]}",
            hint="this node cannot vote, because the ledger stores its votes. Move the file away with its "
            "-wal and -shm files (keep them), and restart `polity agent`; the node then becomes a new voter",
        )
    ledger.check_writable()
