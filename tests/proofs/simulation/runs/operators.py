"""One simulated command of an operator, with the shipped code of `polity_cli/services/maintenance/`."""

from math import inf
from typing import TYPE_CHECKING

from polity_cli.core.client.client import Client
from polity_cli.errors import PolityError
from polity_cli.services.maintenance.drain import Drain, undrain
from polity_cli.services.maintenance.pause import Pause, resume
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.simulation.runs.call import Stalls
from tests.proofs.simulation.runs.maintenance_plan import Order, Verb
from tests.proofs.simulation.runs.process import Process, current

if TYPE_CHECKING:
    from collections.abc import Callable

    from polity_cli.core.consensus.voter_list import VoterList
    from tests.proofs.simulation.runs.environment import Environment


class _MortalClient(Client):
    """Opens no session once its process is killed, so that a killed pause cannot clean up."""

    def session(self, *arguments, **options):
        current().check_alive()
        return super().session(*arguments, **options)


class Operator:
    """`tried_s` is when its latest try began, and `voter_list` what its latest roll call has shown."""

    plan = None
    """It is no run."""

    def __init__(
        self, environment: Environment, order: Order, name: str, when_over: Callable[[Operator], None]
    ) -> None:
        self.order = order
        self.name = name
        self.began_s = self.tried_s = environment.net.now_s
        self.ended_s = inf
        self.has_succeeded = False
        self.error: PolityError | None = None
        self.voter_list: VoterList | None = None
        self.stall = Stalls(environment, name, order.stalls)
        self._environment = environment
        self._when_over = when_over
        self.process = Process(environment.net, name, order.node, self._work, self._end)

    def _work(self) -> None:
        self._environment.say("begins" + " with --force" * self.order.force)
        try:
            with _MortalClient(self._environment.settings(self.order.node)) as client:
                self._carry_out(client)
        except PolityError as error:
            self.error = error
        self.has_succeeded = self.error is None
        self._environment.say(str(self.error or "has succeeded"))

    def _carry_out(self, client: Client) -> None:
        order, say = self.order, self._environment.say

        def open_session():
            self.tried_s = self._environment.net.now_s
            return client.session()

        retry_loop = RetryLoop(
            open_session, Deadline(order.limit_s), Stop(), lambda text: say(f"waits: {text}")
        )
        if order.verb is Verb.DRAIN:
            Drain(order.target, "", force=order.force).run(retry_loop)
        elif order.verb is Verb.PAUSE:
            Pause(order.target, 1, "", force=order.force).run(retry_loop, client)
        else:
            with open_session() as session:
                (undrain if order.verb is Verb.UNDRAIN else resume)(
                    session, order.target, "", operation_deadline()
                )

    def _end(self) -> None:
        self.ended_s = self._environment.net.now_s
        self._when_over(self)
