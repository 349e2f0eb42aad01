"""The parts that answer `/role/NAME` on a node of a simulated cluster."""

import asyncio
from types import SimpleNamespace

from polity_cli.core.client.client import Client
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.monitoring.http.quorum import Quorum
from polity_cli.system.stop import Stop


def quorum_of(cluster, node, patch):
    """Return a `Quorum` and its view of the ledger as it is now."""
    patch.setattr(Ledger, "close", lambda _: None)  # the simulated voter shares the connection
    patch.setattr("polity_cli.monitoring.http.quorum._RELOAD_S", 0)
    view = LedgerView(SimpleNamespace(call=lambda *_: None))  # never reloads
    asyncio.run(view.load(ledger_path(cluster.folder, "polity", node), node))
    client = Client(cluster.settings(node), uses_ledger=False)
    client.read_disk(node)
    return Quorum(client, view, Stop()), view


def record_queries(quorum, patch):
    """Return a list that gets the name of each role that is asked for, and `*` for each list."""
    queries, role, all_roles = [], quorum.role, quorum.all_roles
    patch.setattr(quorum, "role", lambda name: queries.append(name) or role(name))
    patch.setattr(quorum, "all_roles", lambda: queries.append("*") or all_roles())
    return queries
