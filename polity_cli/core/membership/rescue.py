"""Rewrites the ledger of the node that runs `polity voters rescue`, or of a node that follows it.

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

import glob
import json
import os
import pwd
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from time import gmtime, strftime
from typing import NamedTuple

from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.consensus import lease_list, uses
from polity_cli.core.consensus import rescue as rules
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.drain_marks import is_reserved
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.machine import Randomness
from polity_cli.core.consensus.messages import NO_POLITY, Register, RunningLease
from polity_cli.core.consensus.names import composed, forms_of
from polity_cli.core.consensus.tenure import MAX_TERM, VOTER_LIST, Tenure, check_role
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter.backup import copy_ledger
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.ledger_files import check_not_remote, ledgers_in, stored_node_name
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import BadInput, LedgerError, PolityError, Unfit
from polity_cli.hints import option_or_variable
from polity_cli.system import files
from polity_cli.system.shell import shell_word

_TIMESTAMP_FORMAT = "%Y%m%dT%H%M%SZ"
_FOLLOWED = ".before-following-"

type SurvivorLogs = dict[str, list[Sequence[HistoryEntry]]]
"""For each role, its log on each survivor."""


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
    voter_list: VoterList
    roles: tuple[LatestTenure, ...]


class Inheritance(NamedTuple):
    """What a rescue has agreed with the other survivors, and has learned from them."""

    polity: bytes
    """The ID of the new cluster."""
    old: VoterList
    floor: int
    registers: Mapping[str, Register]
    leased_s: int
    elections: tuple[RunningLease, ...]
    """The leases of elections, which `leased_s` does not cover."""
    knows_leases: bool
    """Whether a voter's ledger was read. Other nodes are not told about leases."""
    sources: tuple[str, ...]
    """The nodes whose ledgers were read."""
    left_out: tuple[str, ...]
    """The live nodes that could not be reserved, and so may not follow by themselves."""
    logs: SurvivorLogs
    pinned: tuple[str, ...]
    """The other survivors that a pin keeps from following."""
    busy: tuple[str, ...]
    """The other survivors that follow once their work has stopped."""


class Rescued(NamedTuple):
    """A ledger before and after a rescue.

    `kept` is the path of the old ledger's copy, and `record` is the path of the rescue's record.
    """

    before: LedgerContent
    after: LedgerContent
    kept: str
    record: str
    tenures: Mapping[str, Tenure]
    """The first tenure of each role in the new cluster."""
    leased_s: int
    """How long the new cluster waits for the leases of the old one."""
    inheritance: Inheritance | None = None

    @property
    def sources(self) -> list[str]:
        """The nodes whose ledgers were used."""
        return list(self.inheritance.sources) if self.inheritance else [self.after.node]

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


def check_exists(path: str, node: str) -> None:
    """Raise Unfit unless `node` has a usable ledger at this path."""
    _open(path, node).close()


def show(path: str, node: str) -> LedgerContent:
    """Read a ledger. Raises Unfit if there is none, or if it belongs to no cluster."""
    with closing(_open(path, node)) as ledger, ledger.transaction(VOTER_LIST):
        return _read_content(ledger, node)


def carry_out(
    path: str,
    node: str,
    *,
    also: Iterable[str] = (),
    jump: int = rules.TERM_JUMP,
    rng: Randomness | None = None,
    inheritance: Inheritance | None = None,
    check: Callable[[], None] = lambda: None,
) -> Rescued:
    """Make this ledger's node the only voter of a new cluster. Raises Unfit and BadInput.

    Without an `inheritance`, the node must be a voter. `check` is called under the ledger's write lock, and
    may raise an error to prevent the rescue.
    """
    also = [check_role(role) for role in also]
    rng = rng or SystemRandomness()
    with closing(_open(path, node)) as ledger, ledger.transaction(VOTER_LIST) as transaction:
        check()
        now = gmtime()
        registers = all_registers(ledger)
        if inheritance is None:
            before = _read_content(ledger, node)
            _check_may_rescue_alone(before)
            floor = floor_of(before.me.polity)
            cluster_id = None
        else:
            registers = rules.merged([registers, inheritance.registers])
            me = transaction.me._replace(polity=inheritance.old.polity, epoch=inheritance.old.epoch)
            before = LedgerContent(path, node, me, inheritance.old, _latest_tenures(registers))
            floor = inheritance.floor
            cluster_id = inheritance.polity
        new = rules.rescue(
            registers,
            node,
            # Skip roles that the ledger already has under another form of their name.
            also=[composed(role) for role in also if not forms_of(role, registers)],
            jump=jump,
            floor=floor,
            cluster_id=cluster_id,
            is_group=inheritance is not None,
            rng=rng,
            codec=voter_list_codec,
        )
        suffix = f"rescue-{strftime(_TIMESTAMP_FORMAT, now)}-{new.me.polity.hex()}"
        kept, record = f"{path}.before-{suffix}", f"{path.removesuffix('.ledger')}.{suffix}.json"
        try:
            copy_ledger(path, kept)
            for job in rules.jobs_in(registers):
                inherited = inheritance.logs.get(job, []) if inheritance else []
                logs = [ledger.history(job, MAX_TERM, -1), *inherited]
                transaction.replace_history(job, rules.job_log(logs, registers[job]))
            leased_s = max(inheritance.leased_s, _leased_s(ledger)) if inheritance else None
            inherited_leases = inheritance.elections if inheritance else ()
            elections = lease_list.of_elections([*ledger.running_leases(), *inherited_leases])
            transaction.reset_to(
                new.me, new.record, dict(new.registers), leased_s=leased_s, elections=elections
            )
            tenures = {role: register.tenure for role, register in new.registers if role != VOTER_LIST}
            after = _read_content(ledger, node)
            rescued = Rescued(before, after, kept, record, tenures, ledger.work_leased_s(), inheritance)
            _write(record, _report(rescued, strftime("%Y-%m-%dT%H:%M:%SZ", now)))
        except PolityError:
            # The ledger stays in use and the copy gets out of date, so it must never be restored.
            with suppress(OSError):
                os.unlink(kept)
            raise
        return rescued


def _check_may_rescue_alone(content: LedgerContent) -> None:
    node = content.node
    if content.voter_list.node_of(content.me.voter) != node:
        voters = ", ".join(e.node for e in content.voter_list.voters)
        raise Unfit(
            f"{node} is not one of the voters ({voters}), so its ledger may be far out of date",
            hint="run the rescue on a voter; use `polity voters rescue --show` on each to compare "
            "their ledgers. Other nodes can run it only if all voters are known to have used `polity agent "
            "--vote`",
        )
    if [e.voter for e in content.voter_list.voters] == [content.me.voter]:
        raise Unfit(
            f"{node} is already the only voter, so no rescue is needed",
            hint="to add voters, use `polity voters add`",
        )


def follow(ledger: Ledger, voter: bytes, successor: VoterList, rng: Randomness) -> str | None:
    """Archive the ledger, and reset it for a new voter of the rescued cluster. Raises LedgerError.

    Returns the archive's path, or None if the ledger no longer belongs to `voter`. The ledger is never
    without a cluster, so it can neither take part in a bootstrap nor fetch the old voter list again.
    """
    record = voter_list_codec.encode_record(successor)
    identity = VoterIdentity(rng.id(), successor.polity, successor.epoch, voter_list_codec.digest(record))
    kept = f"{ledger.path}{_FOLLOWED}{strftime(_TIMESTAMP_FORMAT, gmtime())}-{successor.polity.hex()}"
    with ledger.transaction(VOTER_LIST) as transaction:
        if transaction.me.voter != voter:
            return None
        try:
            copy_ledger(ledger.path, kept)
            transaction.reset_to(identity, record, {}, leased_s=_leased_s(ledger))
        except PolityError:
            with suppress(OSError):  # or each retry would leave another file on a full disk
                os.unlink(kept)
            raise
    return kept


def _leased_s(ledger: Ledger) -> int:
    """Return how long work may still run under this ledger's leases, once its cluster has no quorum.

    Later heartbeats need no margin, because a holder continues only if a quorum has accepted them.
    """
    leases = lease_list.of_work(ledger.running_leases())
    ended_here = {lease for lease in leases if 0 < lease.term == ledger.last_end(lease.role)}
    return lease_list.longest_s(set(leases) - ended_here)


def archive_before_following(path: str, cluster_id: bytes) -> str | None:
    """Return the old ledger that `follow` archived when it joined this cluster, if that is still there."""
    return max(glob.glob(f"{glob.escape(path)}{_FOLLOWED}*-{cluster_id.hex()}"), default=None)


def reports_on(path: str, cluster_id: bytes) -> list[tuple[str, dict[str, object]]]:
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
                    report = json.loads(file.read())
                report = report if isinstance(report, dict) else {}
                if other.endswith(f"-{cluster_id.hex()}.json") or report.get("polity") == cluster_id.hex():
                    reports.append((record, report))
    return reports


def _missing_ledger_error(state_dir: str, namespace: str) -> Unfit:
    return Unfit(
        f"there is no ledger for the namespace {namespace} in {state_dir}",
        hint=option_or_variable("set the directory with", "state_dir")
        + ", and run this command as the user that runs `polity agent` or polity-hook (Serf's user)",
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


def all_registers(ledger: Ledger) -> dict[str, Register]:
    """Return the membership register, and the registers of all roles."""
    return {role: ledger.register(role) for role in (VOTER_LIST, *ledger.roles(limit=-1))}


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
    roles = _latest_tenures(all_registers(ledger))
    return LedgerContent(ledger.path, node, me, voter_list_codec.decode_record(data), roles)


def _latest_tenures(registers: Mapping[str, Register]) -> tuple[LatestTenure, ...]:
    rows = []
    for role in sorted(registers.keys() - {VOTER_LIST}, key=lambda role: (is_reserved(role), role.encode())):
        register = registers[role]
        tenure, known = rules.newest(register)
        # List drains and work locks too. They survive a rescue, and would otherwise keep the only remaining
        # node idle with no explanation.
        if tenure.holder or not (is_reserved(role) or role.startswith(uses.PREFIX)):
            ballots = str(register.accepted), str(register.promised)
            rows.append(LatestTenure(role, tenure.holder, tenure.term, known, *ballots))
    return tuple(rows)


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
        "old_voters": [{"node": e.node, "voter": e.voter.hex()} for e in before.voter_list.voters],
        "kept": rescued.kept,
        "sources": rescued.sources,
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
