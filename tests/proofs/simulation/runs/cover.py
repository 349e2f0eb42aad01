"""The judge of leases. It finds an overlap that could happen, without a successor that asks just then.

B1  while a command may run on, each quorum has a voter for which every process answers with a lease that long
B3  a voter's list of roles covers each beat that the voter has kept for a running command
"""

from contextlib import suppress

from polity_cli.core.client.local import entered_record
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.tenure import is_joint_epoch
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import LedgerError
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.agents import SharedLedger
from tests.proofs.simulator.network import Observer

_FASTEST_CLOCK = 1.1


class CoverChecker(Observer):
    """`commands` returns the role, the term and the latest end of each command that runs."""

    def __init__(self, environment, commands):
        self._environment = environment
        self._net = environment.net
        self._commands = commands
        self._kept_until_s = {}
        """By node, and then by role and term."""

    def probe(self, every_s):
        """Look now, and again and again. Raises Violation."""
        if commands := self._commands():
            newest = max(map(self._net.ledger, self._net.hosts), key=lambda ledger: ledger.me().epoch)
            for command in commands:
                self._evaluate(entered_record(newest), *command)
        self._net.call_at(self._net.now_s + every_s, self.probe, every_s)

    def _evaluate(self, voter_list, role, term, until_s):
        short, covering = {}, set()
        for voter in voter_list.voters:
            if who := self._who_answers_less(voter.node, role, term, until_s - self._net.now_s):
                short[voter.voter] = f"{who} on {voter.node}"
                continue
            covering.add(voter.voter)
            if not voter_list.is_quorum({it.voter for it in voter_list.voters} - covering):
                return
        raise Violation(
            f"B1: at {self._net.now_s:.3f} the command of {role}, term {term}, may run until {until_s:.3f}, "
            f"but a quorum could answer with less: {', '.join(short.values())}"
        )

    def _who_answers_less(self, node, role, term, left_s):
        if not self._net.is_up(node):
            return ""
        self._environment.machines.answering, ledger = node, self._net.ledger(node)
        readers = {
            "the agent": self._net.hosts[node].reader(is_agent=True),
            "a hook": SharedLedger(ledger._db),
        }
        for who, reader in readers.items():
            with suppress(LedgerError):
                lease = reader.lease(role)
                if max(lease.left_s * (lease.term >= term), lease.older_s) < left_s * _FASTEST_CLOCK:
                    return who
        return ""

    def arrived(self, parcel, reply):
        if not reply:
            return
        node, now_s = parcel.target, self._net.now_s
        kept, rate = self._kept_until_s.setdefault(node, {}), self._environment.machines.rate(node)
        answer = codec.decode_reply(reply, REPLY_BYTES)
        if isinstance(answer, m.BeatReply):
            heartbeat, _ = codec.decode_with_serials(parcel.data, REPLY_BYTES)
            for lease, is_kept in zip(heartbeat.leases, answer.kept, strict=True):
                if is_kept:
                    kept[lease.role, lease.term] = now_s + (lease.left_ms - 2) / 1000 / rate
        elif isinstance(answer, m.Lease) and is_joint_epoch(answer.epoch):
            kept.clear()  # the lease of a change may shorten the bound
        elif isinstance(answer, m.RoleList | m.BallotList) and is_joint_epoch(answer.epoch):
            for role, term, _ in self._commands():
                if now_s + answer.leased_s / rate < kept.get((role, term), 0.0):
                    raise Violation(f"B3: at {now_s:.3f} {node} lists less than it has kept for {role}")
