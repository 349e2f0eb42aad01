"""Lets an election get as far as its proposal, and no further."""

import sqlite3
from contextlib import ExitStack, closing, contextmanager

from polity_cli.core.voter.ledger import ledger_path


@contextmanager
def answering_only_reads(*nodes):
    """Hold the write locks of these nodes' ledgers, so that they can save no vote."""
    with ExitStack() as stack:
        for node in nodes:
            path = ledger_path(str(node.state_dir), "polity", node.name)
            stack.enter_context(closing(sqlite3.connect(path, timeout=30))).execute("BEGIN IMMEDIATE")
        yield
