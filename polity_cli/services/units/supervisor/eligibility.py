"""Checks whether a standby is eligible to start the service."""

from polity_cli.errors import Unfit
from polity_cli.services.units.resources.addresses import NoInterface
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.facts import EligibilityProblem
from polity_cli.services.units.supervisor.storage_keeper import StorageKeeper


class EligibilityChecker:
    def __init__(self, node: NodeParts, storage: StorageKeeper) -> None:
        self.timeout_s = 0
        """The fence's timeout, as of the last successful `check`."""
        self._node = node
        self._storage = storage
        self._result: int | EligibilityProblem | None = None

    def check(self, *, is_adopting: bool) -> EligibilityProblem | None:
        """Return why this node is not eligible, or None.

        A setup problem never stops a running service, so an adoption checks only the fence.
        """
        if not (is_adopting and isinstance(self._result, int)):
            self._result = self._probe(only_fence=is_adopting)
        if isinstance(self._result, EligibilityProblem):
            return self._result
        self.timeout_s = self._result
        return None

    def wake_at_change(self) -> None:
        """Wake the main loop if eligibility has changed, since no event signals that. This is thread-safe."""
        if self._probe(only_fence=False) != self._result:
            self._node.waker.wake()

    def _probe(self, *, only_fence: bool) -> int | EligibilityProblem:
        """Return the fence's timeout if the node is eligible, and otherwise the problem."""
        try:
            if not only_fence:
                self._node.inspector.check_eligible()
                self._node.group.addresses.check_interfaces()
                if eligibility_problem := self._storage.eligibility_problem():
                    return eligibility_problem
            return self._node.fence.timeout_s()
        except (Unfit, OSError) as error:
            return problem_of(error)


def problem_of(error: Unfit | OSError) -> EligibilityProblem:
    hint = error.hint if isinstance(error, Unfit) else "run `polity doctor`"
    return EligibilityProblem(str(error), hint, is_excused=isinstance(error, NoInterface))
