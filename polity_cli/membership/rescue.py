"""Implements `polity voters rescue`, which rebuilds a cluster from a single voter's ledger.

`consensus/rescue.py` explains why, and computes the new contents. This module applies them under the ledger's
write lock, before any other process can see them:

1. It copies the ledger to a dated file in the same directory.
2. It writes a JSON report next to the ledger: who ran the rescue, and which roles it affects.
3. It rewrites the ledger in one transaction.

A crash before the end of step 3 leaves the ledger unchanged. A copy and a report may remain, but their names
contain the ID of a cluster that was never created, so `reports_on` ignores them. The hook or the agent may
keep running during a rescue, because each of its replies is a transaction too.

After the rescue, the voter no longer takes part in the old cluster, so the copy remains its latest state
there. Unlike any other ledger backup, this copy may therefore be restored, which undoes the rescue. That is
safe only if no other voter has been added since, and no resource has seen a term from the new cluster.
"""

import json
import os
import pwd
import socket
from collections.abc import Iterable
from contextlib import closing, suppress
from time import gmtime, strftime
from typing import NamedTuple

from polity_cli.client.broadcast import SystemRandomness
from polity_cli.client.local import known_roles
from polity_cli.consensus import rescue as rules
from polity_cli.consensus.acceptor import VoterIdentity
from polity_cli.consensus.drain_marks import is_reserved
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.machine import Randomness
from polity_cli.consensus.messages import NO_POLITY, Register
from polity_cli.consensus.names import composed, forms_of
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.tenure import ELECTORATE, check_role
from polity_cli.errors import BadInput, LedgerError, PolityError, Unfit
from polity_cli.system import files
from polity_cli.voter.backup import copy_ledger
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.voter.ledger_files import check_not_remote, ledgers_in, stored_node_name
from polity_cli.wire import electorate_codec

_TIMESTAMP_FORMAT = "%Y%m%dT%H%M%SZ"


class LatestTenure(NamedTuple):
    """The newest tenure of a role in a ledger.

    `known` is "confirmed", "accepted" or "promised". The ballots serve to compare ledgers.
    """

    role: str
    holder: str | None
    term: int
    known: str
    accepted: str
    promised: str


class LedgerContent(NamedTuple):
    """The content of a ledger."""

    path: str
    node: str
    me: VoterIdentity
    electorate: Electorate
    roles: tuple[LatestTenure, ...]


class Rescued(NamedTuple):
    """A ledger before and after a rescue.

    `kept` is the path of the old ledger's copy, and `record` is the path of the rescue's record.
    """

    before: LedgerContent
    after: LedgerContent
    kept: str
    record: str

    def changes(self) -> list[tuple[LatestTenure, int]]:
        """Return each role's new tenure and its old term, or 0 if it had none.

        `known` keeps its value from before the rescue.
        """
        old = {row.role: row for row in self.before.roles}
        return [
            (row._replace(known=old[row.role].known), old[row.role].term)
            if row.role in old
            else (row._replace(known=rules.PROMISED), 0)
            for row in self.after.roles
        ]


def find_ledger(state_dir: str, namespace: str, node: str | None) -> tuple[str, str]:
    """Return the node name and path of the only ledger, or of the ledger of `node`.

    Raises BadInput and Unfit.
    """
    if node is not None:
        check_not_remote(state_dir, namespace, node)
        return node, ledger_path(state_dir, namespace, node)
    ledgers = ledgers_in(state_dir, namespace)
    if not ledgers:
        raise _missing_ledger_error(state_dir, namespace)
    if len(ledgers) > 1:
        raise BadInput(
            f"several nodes have ledgers in {state_dir}: {', '.join(sorted(ledgers))}",
            hint="choose one with --node",
        )
    node, path = ledgers.popitem()
    check_not_remote(state_dir, namespace, node)
    return stored_node_name(path), path


def show(path: str, node: str) -> LedgerContent:
    """Read a ledger. Raises Unfit if there is none, or if it belongs to no cluster."""
    with closing(_open(path, node)) as ledger, ledger.transaction(ELECTORATE):
        return _read_content(ledger, node)


def carry_out(
    path: str,
    node: str,
    *,
    also: Iterable[str] = (),
    jump: int = rules.TERM_JUMP,
    rng: Randomness | None = None,
) -> Rescued:
    """Make the voter of this ledger the only voter of a new cluster. Raises Unfit and BadInput."""
    also = [check_role(role) for role in also]
    with closing(_open(path, node)) as ledger, ledger.transaction(ELECTORATE) as transaction:
        before = _read_content(ledger, node)
        if before.electorate.node_of(before.me.voter) != node:
            voters = ", ".join(e.node for e in before.electorate.voters)
            raise Unfit(
                f"{node} is not one of the voters ({voters}), so its ledger may be far out of date",
                hint="run the rescue on a voter; use `polity voters rescue --show` on each to compare "
                "their ledgers",
            )
        if [e.voter for e in before.electorate.voters] == [before.me.voter]:
            raise Unfit(
                f"{node} is already the only voter, so no rescue is needed",
                hint="to add voters, use `polity voters add`",
            )
        now = gmtime()
        registers = _registers(ledger)
        new = rules.rescue(
            registers,
            node,
            # Skip roles that the ledger already has under another form of their name.
            also=[composed(role) for role in also if not forms_of(role, registers)],
            jump=jump,
            rng=rng or SystemRandomness(),
            codec=electorate_codec,
        )
        suffix = f"rescue-{strftime(_TIMESTAMP_FORMAT, now)}-{new.me.polity.hex()}"
        kept, record = f"{path}.before-{suffix}", f"{path.removesuffix('.ledger')}.{suffix}.json"
        try:
            copy_ledger(path, kept)
            transaction.reset_to(new.me, new.record, dict(new.registers))
            rescued = Rescued(before, _read_content(ledger, node), kept, record)
            _write(record, _report(rescued, strftime("%Y-%m-%dT%H:%M:%SZ", now)))
        except PolityError:
            # The ledger stays in use and the copy gets out of date, so it must never be restored.
            with suppress(OSError):
                os.unlink(kept)
            raise
        return rescued


def reports_on(path: str, polity: bytes) -> list[tuple[str, dict[str, object]]]:
    """Return the path and content of each report of a rescue that created this cluster from this ledger.

    The file's name identifies the cluster, so a file counts even if its content is damaged.
    """
    folder, name = os.path.split(path)
    prefix = f"{name.removesuffix('.ledger')}.rescue-"
    reports = []
    with suppress(OSError):
        for other in sorted(os.listdir(folder or ".")):
            if other.startswith(prefix) and other.endswith(".json"):
                record, report = os.path.join(folder, other), None
                with suppress(OSError, ValueError), open(record, "rb") as file:
                    report = json.loads(file.read())  # also with a byte-order mark or in UTF-16
                report = report if isinstance(report, dict) else {}
                if other.endswith(f"-{polity.hex()}.json") or report.get("polity") == polity.hex():
                    reports.append((record, report))
    return reports


def _missing_ledger_error(state_dir: str, namespace: str) -> Unfit:
    return Unfit(
        f"there is no ledger for the namespace {namespace} in {state_dir}",
        hint="set the directory with --state-dir or POLITY_STATE_DIR, and run this command as the user "
        "that runs `polity agent` or polity-hook (Serf's user)",
    )


def _open(path: str, node: str) -> Ledger:
    ledger = Ledger.open_existing(path, node)
    if ledger is None:
        folder, name = os.path.split(path)
        raise Unfit(
            f"{node} has no ledger at {path}",
            hint=f"list the ledgers with `ls {shell_word(folder)}`; their names start with the "
            f"namespace, here {name.partition('@')[0]}",
        )
    return ledger


def _registers(ledger: Ledger) -> dict[str, Register]:
    return {role: ledger.register(role) for role in (ELECTORATE, *ledger.roles(limit=-1))}


def _read_content(ledger: Ledger, node: str) -> LedgerContent:
    me = ledger.me()
    if me.polity == NO_POLITY:
        raise Unfit(
            f"the ledger of {node} does not belong to a cluster, so there is nothing to rescue",
            hint="try another node. If no ledger is left, bootstrap a new cluster with `polity found`; "
            "terms then restart at 0",
        )
    data = ledger.record(me.digest)
    if data is None:
        raise LedgerError(
            f"the ledger {ledger.path} is damaged: its voter list is missing",
            hint="run the rescue on another voter",
        )
    roles = []
    # List drains and work locks too. They survive a rescue, and would otherwise keep the only remaining node
    # idle with no explanation.
    reserved_roles = [
        role
        for role in ledger.roles(limit=-1)
        if is_reserved(role) and rules.newest(ledger.register(role))[0].holder
    ]
    for role in (*known_roles(ledger), *reserved_roles):
        register = ledger.register(role)
        tenure, known = rules.newest(register)
        ballots = str(register.accepted), str(register.promised)
        roles.append(LatestTenure(role, tenure.holder, tenure.term, known, *ballots))
    return LedgerContent(ledger.path, node, me, electorate_codec.decode_record(data), tuple(roles))


def _report(rescued: Rescued, when: str) -> dict[str, object]:
    before, after = rescued.before, rescued.after
    return {
        "what": "polity voters rescue",
        "when": when,
        "user": _user(),
        "host": socket.gethostname(),
        "node": after.node,
        "voter": after.me.voter.hex(),
        "polity": after.me.polity.hex(),
        "epoch": after.me.epoch,
        "old_voter": before.me.voter.hex(),
        "old_polity": before.me.polity.hex(),
        "old_epoch": before.me.epoch,
        "old_voters": [{"node": e.node, "voter": e.voter.hex()} for e in before.electorate.voters],
        "kept": rescued.kept,
        "roles": [
            {"role": row.role, "holder": row.holder, "term": row.term, "old_term": term, "known": row.known}
            for row, term in rescued.changes()
        ],
    }


def _user() -> str:
    """Return the current user, and the user who called sudo, if any."""
    try:
        name = pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        name = str(os.getuid())
    sudo_user = os.environ.get("SUDO_USER")
    return f"{name} for {sudo_user}" if sudo_user else name


def _write(path: str, report: dict[str, object]) -> None:
    try:
        files.create(path, f"{json.dumps(report, indent=2)}\n".encode())
    except OSError as error:
        raise Unfit(
            f"cannot write the rescue report: {error}",
            hint=f"nothing was changed; free some space for {path}",
        ) from error
