"""Retires a replaceable node: it stops winning elections, releases its roles, and gives up its vote.

The node announces that it is leaving in a Serf tag, and the ordinary policy (`membership/policy.py`) removes
it from the voter list. Each change is planned for one list, so several nodes can leave at once.

The *electorate* is the voter list.
"""

from collections.abc import Mapping
from contextlib import suppress

from polity_cli.client.electorate import reread_electorate
from polity_cli.client.session import Session
from polity_cli.config.settings import FEWEST_VOTERS, Settings
from polity_cli.consensus.drain_marks import roles_in
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.voter_change import VoterChange
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import NotFounded, StillWorking, Unfit
from polity_cli.hints import WAIT_LONGER
from polity_cli.maintenance.evacuation import elected_roles
from polity_cli.maintenance.retry_loop import Obstacle, RetryLoop, operation_deadline, tenure_or_raise
from polity_cli.membership.policy import can_shrink
from polity_cli.membership.reconcile import reconcile
from polity_cli.membership.voters import answering_voters, carry_out
from polity_cli.system.clock import Deadline
from polity_cli.system.manual import manual_page
from polity_cli.transport.port import LEAVING
from polity_cli.transport.spares import auto_tag

_SETTLE_S = 3.0
"""The time allowed for other processes to see the tag, and for a pending election or addition to finish."""
_REASON = "the node is leaving the cluster"


class NodeRetirement:
    """Retires the local node. Afterwards, `released` has the roles that it held."""

    def __init__(self, settings: Settings, deadline: Deadline) -> None:
        self.node = ""
        self.released: list[str] = []
        self.was_voter = False
        self._settings = settings
        self._deadline = deadline
        self._settle_deadline = Deadline(_SETTLE_S)

    def run(self, retry_loop: RetryLoop) -> None:
        """Return when the node can be terminated. Raises StillWorking, Unfit and the errors of a query."""
        retry_loop.until(self._announce_leaving)
        self._settle_deadline = Deadline(_SETTLE_S)
        retry_loop.until(self._give_up_roles_and_vote)

    def _announce_leaving(self, session: Session) -> None:
        self.node = session.node
        _check_replaceable(session)
        with suppress(NotFounded):
            _, running = _held_roles(session, session.holders(deadline=operation_deadline()))
            if running:
                raise StillWorking(
                    f"{self.node} cannot leave while it runs services, jobs or locks: {', '.join(running)}",
                    hint="run `polity drain` first, then `polity leave`, and finally `polity undrain`",
                )
            self.was_voter = self._is_on_voter_list(session.electorate())
        session.change_tags({auto_tag(session.namespace): LEAVING})

    def _give_up_roles_and_vote(self, session: Session) -> Obstacle | None:
        if obstacle := self._release_all(session):
            return obstacle
        # Older agents add every tagged node. The tag stays until now, so that new nodes find the voters
        # instead of bootstrapping a second cluster.
        session.change_tags({session.namespace: "", auto_tag(session.namespace): LEAVING})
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

    def _release_all(self, session: Session) -> Obstacle | None:
        """Release the roles and the vote. Returns None once a quorum shows that the node has neither."""
        try:
            elected, running = _held_roles(session, session.holders(deadline=operation_deadline()))
        except NotFounded:
            return None
        electorate = session.electorate()
        for role, tenure in elected.items():
            outcome = session.recall(role, term=tenure.term, reason=_REASON, deadline=operation_deadline())
            tenure_or_raise(session, Purpose.RECALL, role, outcome)
            if outcome.verdict is Verdict.RECALLED:
                self.released.append(role)
        if running:
            return Obstacle(f"{self.node} has just started to run {', '.join(running)}", "run `polity drain`")
        if not self._is_on_voter_list(electorate):
            return None
        self.was_voter = True
        if self._deadline.left_s() and not self._settle_deadline.left_s():
            self._change_voters(session)
        return self._why_still_listed(electorate)

    def _change_voters(self, session: Session) -> None:
        """Make the change in this process, since the agents may be stopped, older or configured not to."""

        def wait(seconds: float) -> bool:
            is_over = session.stop.wait(seconds) or not self._deadline.left_s()
            return is_over or not self._is_on_voter_list(reread_electorate(session))

        settings = self._settings
        reconcile(
            session, settings.reconcile, state_dir=settings.state_dir, wait=wait, deadline=self._deadline
        )

    def _is_on_voter_list(self, electorate: Electorate) -> bool:
        return any(entry.node == self.node for entry in electorate.voters)

    def _why_still_listed(self, electorate: Electorate) -> Obstacle:
        voters = electorate.current
        state = f"{self.node} wins no elections until its polity agent is restarted"
        if electorate.is_joint or can_shrink(voters):
            hint = f"`polity voters` shows which voters are down or drained; {WAIT_LONGER}. {state}"
            return Obstacle(f"{self.node} has not been removed from the voter list yet", hint)
        reason = f"fewer than {FEWEST_VOTERS} voters would remain"
        if voters.n > FEWEST_VOTERS:
            reason = f"the quorum rule ({voters.rule}) would let none of the remaining voters fail"
        return Obstacle(
            f"{self.node} needs a spare to take over its vote, because {reason}",
            f"start `polity agent --vote` on another node, and run this command again. {state}",
        )


def _check_replaceable(session: Session) -> None:
    """Raise Unfit unless this node got its vote from `polity agent --vote`, and so may be replaced."""
    local_node = next(node for node in session.members() if node.name == session.node)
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
