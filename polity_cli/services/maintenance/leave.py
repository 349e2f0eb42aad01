"""Retires a replaceable node: it stops winning elections, releases its roles, and gives up its vote.

The node announces that it is leaving in a Serf tag, and the ordinary policy (`core/membership/policy.py`)
removes it from the voter list. Each change is planned for one list, so several nodes can leave at once.

A process that has won a role reads that tag before it starts its work, from a member list that may be cached.
The command reads the roles again after that cache has expired, so at least one of them sees the other.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import NoReturn

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import FEWEST_VOTERS, Settings
from polity_cli.core.consensus.drain_marks import roles_in
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.membership.policy import can_shrink
from polity_cli.core.membership.reconcile import reconcile
from polity_cli.core.membership.voters import answering_voters, carry_out
from polity_cli.core.operations import leave_tags
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.log_copy import wait_for_log_copies
from polity_cli.core.operations.voter_list import reread_voter_list
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import Node
from polity_cli.errors import NotFounded, Pinned, StillWorking, Unfit
from polity_cli.hints import WAIT_LONGER
from polity_cli.roles.run.waiting.spread import services_in
from polity_cli.services.maintenance.evacuation import elected_roles
from polity_cli.services.maintenance.leave_drain import LeaveEvacuation
from polity_cli.services.maintenance.moved_services import Failure
from polity_cli.services.maintenance.retry_loop import (
    Obstacle,
    RetryLoop,
    operation_deadline,
    tenure_or_raise,
)
from polity_cli.services.maintenance.rollback import move_back
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.manual import manual_page
from polity_cli.system.waits import waiting_for

_SETTLE_S = MEMBERS_CACHE_S + 2.0
"""The time allowed for other processes to see the tag, and for a pending election or addition to finish."""
_SPARE_WAIT_S = 60.0
"""The longest wait for a spare before the list shrinks to one voter, where the quorum rule allows that."""
_LAST_CHANGE_S = 5.0
"""The part of the timeout that is reserved for the change after that wait."""
_REASON = "the node is leaving the cluster"
_DRAIN_HINT = "run `polity leave --drain`, which moves the services and waits for the jobs and locks"


class _MoveFailed(Exception):
    """A service has not come up on any other node."""

    def __init__(self, failure: Failure) -> None:
        self.failure = failure


class NodeRetirement:
    """Retires the local node. With `drain`, it also moves services, and waits for jobs and locks."""

    def __init__(self, settings: Settings, deadline: Deadline, *, drain: bool = False) -> None:
        self.node = ""
        self.released: list[str] = []
        """The elected roles that the node has released."""
        self.was_voter = False
        self.has_jobs = False
        """Whether the latest step found a job or a lock running on the node."""
        self.evacuation: LeaveEvacuation | None = None
        self._drain = drain
        self._was_leaving = False
        self._settings = settings
        self._deadline = deadline
        self._spare_deadline = Deadline(
            min(_SPARE_WAIT_S, max(_SETTLE_S, deadline.left_s() - _LAST_CHANGE_S))
        )
        self._settle_deadline = Deadline(_SETTLE_S)
        self._cache_deadline = Deadline(MEMBERS_CACHE_S)
        self._due_since_s: dict[int, float] = {}
        """When a change was first found to be due, for each version of the voter list."""

    def run(self, retry_loop: RetryLoop) -> None:
        """Return when the node can be terminated. Raises StillWorking, Unfit and the errors of a query."""
        retry_loop.until(self._announce_leaving)
        self._settle_deadline = Deadline(_SETTLE_S)
        self._cache_deadline = Deadline(MEMBERS_CACHE_S)
        try:
            retry_loop.until(self._give_up_roles_and_vote)
        except _MoveFailed as error:
            self._move_back(retry_loop, error.failure)
        except Pinned as refusal:
            if self._was_leaving:
                raise
            self._cancel(retry_loop)
            raise Pinned(f"{self.node} is not leaving, because {refusal}", hint=refusal.hint) from None

    def _announce_leaving(self, session: Session) -> None:
        self.node = session.node
        local_node = next(node for node in session.members() if node.name == session.node)
        _check_replaceable(local_node)
        self._was_leaving = local_node.is_leaving
        if self._drain:
            self.evacuation = LeaveEvacuation(self.node)
        with suppress(NotFounded):
            self._check_work(session, local_node)
            self.was_voter = self._is_on_voter_list(session.voter_list())
        leave_tags.announce(session)

    def _check_work(self, session: Session, local_node: Node) -> None:
        """Raise StillWorking if the node runs something that this command would not get rid of."""
        tenures = read_active(session, operation_deadline())
        if self.evacuation is not None:
            self.evacuation.check_movable(session, tenures)
            if local_node.is_leaving and not local_node.is_retired:
                self.evacuation.services.track_moves_since(session, tenures, local_node.leaving_since)
            return
        _, running = _held_roles(session, tenures)
        if running:
            raise StillWorking(
                f"{self.node} cannot leave while it runs services, jobs or locks: {', '.join(running)}",
                hint=_DRAIN_HINT,
            )

    def _cancel(self, retry_loop: RetryLoop) -> None:
        self.has_jobs = False
        retry_loop.until(leave_tags.cancel)

    def _move_back(self, retry_loop: RetryLoop, failure: Failure) -> NoReturn:
        self._cancel(retry_loop)
        outcome = move_back(retry_loop, self.node, failure)
        raise StillWorking(
            f"the leave of {self.node} was cancelled, because {failure.text}. {outcome}",
            hint="run `polity status` to see what to fix on the standbys, and then run this command again",
        )

    @waiting_for("the other nodes to notice the leave, and to take over the vote")
    def _give_up_roles_and_vote(self, session: Session) -> Obstacle | None:
        if obstacle := self._release_for_good(session):
            return obstacle
        if self.was_voter:
            wait_for_log_copies(session, self._deadline)
        leave_tags.retire(session)
        if session.stop.wait(self._settle_deadline.left_s()):
            return Obstacle(f"{self.node} is leaving")
        with suppress(NotFounded):
            # An empty change completes one that was proposed earlier, and that may add this node.
            carry_out(
                session,
                VoterChange(),
                answering_voters(session, deadline=operation_deadline()),
                deadline=operation_deadline(),
            )
        return self._release_all(session)

    def _release_for_good(self, session: Session) -> Obstacle | None:
        """Like `_release_all`, but look again if a process with cached members could still start work."""
        if self._cache_deadline.left_s():
            if obstacle := self._release_all(session):
                return obstacle
            if session.stop.wait(self._cache_deadline.left_s()):
                return Obstacle(f"{self.node} is leaving")
        return self._release_all(session)

    def _release_all(self, session: Session) -> Obstacle | None:
        """Release the roles and the vote. Returns None once a quorum shows that the node has neither."""
        leave_tags.keep_announced(session)
        try:
            tenures = read_active(session, operation_deadline())
        except NotFounded:
            return None
        voter_list = session.voter_list()
        work_obstacle = self._release_roles(session, tenures)
        # The vote does not wait for the work, because the node may be terminated before a job ends.
        vote_obstacle = self._hand_over_vote(session, voter_list)
        return work_obstacle or vote_obstacle

    def _release_roles(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        elected, running = _held_roles(session, tenures)
        self.has_jobs = bool(set(running) - services_in(tenures).keys())
        for role, tenure in elected.items():
            outcome = session.recall(role, term=tenure.term, reason=_REASON, deadline=operation_deadline())
            tenure_or_raise(session, Purpose.RECALL, role, outcome)
            if outcome.verdict is Verdict.RECALLED:
                self.released.append(role)
        if self.evacuation is not None:
            result = self.evacuation.step(session)
            if failure := self.evacuation.services.failure:
                raise _MoveFailed(failure)
            return result if isinstance(result, Obstacle) else None
        if running:
            return Obstacle(f"{self.node} has just started to run {', '.join(running)}", _DRAIN_HINT)
        return None

    def _hand_over_vote(self, session: Session, voter_list: VoterList) -> Obstacle | None:
        if not self._is_on_voter_list(voter_list):
            return None
        self.was_voter = True
        if not self._settle_deadline.left_s() and self._change_voters(session, voter_list):
            voter_list = reread_voter_list(session)
        return self._why_still_listed(voter_list) if self._is_on_voter_list(voter_list) else None

    def _change_voters(self, session: Session, voter_list: VoterList) -> bool:
        """Make the change in this process, since the agents may be stopped, older or configured not to.

        Returns True if the voter list was changed. It does not sleep until this node's turn, because services
        have to move in the meantime.
        """
        if not self._deadline.left_s():
            return False
        turn_s = 0.0

        def is_too_early(seconds: float) -> bool:
            nonlocal turn_s
            turn_s += seconds
            return monotonic() < self._due_since_s.setdefault(voter_list.epoch, monotonic()) + turn_s

        voters = voter_list.current
        must_shrink_to_one = voters.rule(1) == 1 and not can_shrink(voters)
        settings = self._settings
        return reconcile(
            session,
            settings.reconcile,
            state_dir=settings.state_dir,
            wait=is_too_early,
            deadline=self._deadline,
            may_shrink_to_one=must_shrink_to_one and not self._spare_deadline.left_s(),
        )

    def _is_on_voter_list(self, voter_list: VoterList) -> bool:
        return any(entry.node == self.node for entry in voter_list.voters)

    def _why_still_listed(self, voter_list: VoterList) -> Obstacle:
        voters = voter_list.current
        state = f"{self.node} wins no elections until you run `polity leave --cancel`"
        if voter_list.is_joint or can_shrink(voters):
            hint = f"`polity voters` shows which voters are down or drained; {WAIT_LONGER}. {state}"
            return Obstacle(f"{self.node} has not been removed from the voter list yet", hint)
        reason = f"fewer than {FEWEST_VOTERS} voters would remain"
        if voters.n > FEWEST_VOTERS:
            reason = f"the quorum rule ({voters.rule}) would let none of the remaining voters fail"
        return Obstacle(
            f"{self.node} needs a spare to take over its vote, because {reason}",
            f"run `polity agent --install` on another node, and run this command again. {state}",
        )


def _check_replaceable(local_node: Node) -> None:
    """Raise Unfit unless this node got its vote from `polity agent --vote`, and so may be replaced."""
    if local_node.auto:
        return
    procedure = f'follow "Retiring a node" in {manual_page("operations/nodes.md")}'
    if local_node.votes:
        raise Unfit(
            f"{local_node.name} is a permanent voter, so nothing was changed",
            hint="this command is for nodes that get their vote from a current `polity agent --vote`. For "
            f"any other node, {procedure}",
        )
    raise Unfit(
        f"{local_node.name} has not been set up by `polity agent --vote`, so nothing was changed",
        hint=f"if that agent is still starting, try again. Otherwise, {procedure}",
    )


def _held_roles(session: Session, tenures: Mapping[str, Tenure]) -> tuple[dict[str, Tenure], list[str]]:
    """Return this node's elected roles, and the names of the services, jobs and locks that it runs."""
    elected = {role: tenures[role] for role in elected_roles(session, session.node, tenures)}
    held = {name for name, tenure in tenures.items() if tenure.holder == session.node}
    running = [role for role in roles_in(tenures) if lock_of(role) in held or role in held - elected.keys()]
    return elected, running
