"""Operations as events in a `SimNet`, as many at once as you like.

An `Broadcaster` runs one operation and waits for it. Here the event queue drives the same state machines
on the same networks: by answers that arrive, by an alarm, and by the time limit. The process of an operation
can die after any step, and its clock may run faster or slower than others.
"""

from collections.abc import Callable, Collection
from math import inf
from typing import Any

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import proposer, reconfiguration
from polity_cli.core.consensus.machine import Randomness, Step
from polity_cli.core.consensus.operation import Order, Proposer, RetryTiming
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from polity_cli.core.wire import voter_list_codec
from tests.proofs.simulator.faults import Parcel
from tests.proofs.simulator.network import SimNet
from tests.proofs.simulator.ports import EventPort, Later
from tests.proofs.simulator.raising import reconfiguration as raising


class SimProcess:
    """An operation of the node `home`, run by the state machine `machine`. `sent` are its messages.

    It begins with the record `voter_list`, even if that is out of date. `on_step` is called after each step,
    before the messages of the step are sent.

    `started` and `ended` are ticks of the net: of two processes the one that ended at a lower tick than
    the other started came before it. `rate` is how fast its clock goes. It dies after `dies_after` steps, of
    which the beginning is the first, and gives up once its clock shows `limit_s` more than when it began.
    """

    machine: Any

    def __init__(
        self,
        net: SimNet,
        voter_list: VoterList,
        state: Any,
        *,
        name: str,
        home: str,
        rng: Randomness,
        rate: float = 1.0,
        limit_s: float | None = None,
        dies_after: int | None = None,
        on_step: Callable[[Any, Any], None] = lambda op, step: None,
        alive: Callable[[], Collection[bytes] | None] = lambda: None,
    ) -> None:
        self.net = net
        self.voter_list = voter_list
        self.state = state
        self.name = name
        self.home = home
        self.sent: list[m.Query] = []
        self.started = 0
        self.ended: int | None = None
        self.stopped = False
        self._rng = rng
        self._rate = rate
        self._limit_s = limit_s
        self._dies_after = dies_after
        self._steps = 0
        self._alarm_s = -1.0
        self._rung_s = 0.0
        self._on_step = on_step
        self._alive = alive
        self._port = EventPort(net, home, self)
        self.network = self._port.network()
        self._pace = RetryTiming()
        self._listens_at_s = inf

    @property
    def outcome(self) -> Any:
        return self.state.outcome

    @property
    def is_active(self) -> bool:
        return self.ended is None and not self.stopped

    def receive(self, parcel: Parcel) -> None:
        """Take an answer."""
        self._port.receive(parcel)
        self._listen()

    def on_arrival(self) -> None:
        self._listen()

    def _listen(self) -> None:
        """Hear what has arrived. The network may want to go on later, to use another way to the voters."""
        try:
            while self.is_active:
                heard = self.network.listen(inf)
                assert heard is not None
                self.net.observer.heard(self, *heard)
                self._take(
                    self.machine.on_reply(self.state, *heard, self._now_s, self._rng, voter_list_codec)
                )
        except Later as later:
            if later.until_s < self._listens_at_s:
                self._listens_at_s = later.until_s
                self.net.call_at(later.until_s, self._listen_again, node=self.home)

    def _listen_again(self, _: object) -> None:
        self._listens_at_s = inf
        self._listen()

    def wake(self, alive: Collection[bytes] | None = None) -> None:
        """Continue, as the wait is over."""
        if self.is_active:
            self._take(self.machine.wake(self.state, self._now_s, self._rng, alive, voter_list_codec))
            self._listen()

    def give_up(self) -> None:
        """End the operation, as there is no more time."""
        if self.is_active:
            self._take(self.machine.give_up(self.state))

    def stop(self) -> None:
        """Its process dies; what it has sent is still under way."""
        self.stopped = True
        self.net.observer.happened(self.name, "dies")

    @property
    def _now_s(self) -> float:
        now_s = self.net.now_s * self._rate
        return now_s if now_s > self._rung_s else self._rung_s

    def _start(self) -> None:
        self.net.tick += 1
        self.started = self.net.tick
        if self._limit_s is not None:
            limit_s = self.net.now_s + self._limit_s / self._rate
            self.net.call_at(limit_s, lambda _: self.give_up(), node=self.home)

    def _ring(self, alarm_s: float) -> None:
        if alarm_s == self._alarm_s:
            # A clock that rings shows at least that time, whatever a division leaves over.
            self._alarm_s, self._rung_s = -1.0, alarm_s
            self.wake(self._alive())

    def _take(self, step: Step[Any]) -> None:
        """Send the messages of a step, and set the alarm unless it was the last one."""
        self._on_step(self, step)
        self.state = step.state
        self._steps += 1
        if self._port.link is not None:
            self.network.members()  # who may answer decides whether a Serf query follows
        for message in step.send:
            self.network.ask(message, again=step.again)
            self.sent.append(message)
        if self._port.link is not None:  # the waits depend on how fast voters answer, as in `Broadcaster`
            self.state = self.state._replace(pace=self._pace.for_answers_after(self.network.answer_s))
        if self.outcome is not None:
            self.ended = self.net.tick
        wake_at_s = self.state.wake_at_s
        if self._steps == self._dies_after:
            self.stop()
        elif self.outcome is None and wake_at_s != self._alarm_s:
            self._alarm_s = wake_at_s
            self.net.call_at(wake_at_s / self._rate, self._ring, wake_at_s, node=self.home)


class SimOperation(SimProcess):
    """An operation on a role. `news` is its announcement."""

    machine = proposer
    state: Proposer

    def __init__(self, net: SimNet, order: Order, voter_list: VoterList, **rest: Any) -> None:
        super().__init__(net, voter_list, Proposer(order, voter_list, RetryTiming(), frozenset()), **rest)
        self.order = order
        self.news: m.Announce | None = None

    def begin(
        self,
        *,
        local: m.Register | None,
        alive: Collection[bytes] | None = None,
        pace: RetryTiming = RetryTiming(),  # noqa: B008 - immutable
    ) -> None:
        """Start it now; see `proposer.start`."""
        self._pace = pace
        self._start()
        begun = proposer.start(
            self.order,
            self.voter_list,
            local=local,
            alive=alive,
            now_s=self._now_s,
            rng=self._rng,
            pace=pace,
        )
        self._take(begun)
        self._listen()

    def _take(self, step: Step[Proposer]) -> None:
        super()._take(step)
        c = self.state
        if c.outcome is not None and c.outcome.chosen is not None and not self.stopped:
            head = (c.voter_list.polity, c.voter_list.epoch, self.order.role)
            self.news = m.Announce(*head, *c.outcome.chosen)
            self.network.announce(self.news)


class SimChange(SimProcess):
    """A change of the voter list to `target`; without a target it finishes the change under way.

    With `raises` the coordinator is that of commit 290e780, which raises the horizon.
    """

    state: Reconfiguration

    def __init__(
        self,
        net: SimNet,
        voter_list: VoterList,
        target: VoterSet | None,
        *,
        home: str,
        raises: bool = False,
        **rest: Any,
    ) -> None:
        self.raises, self.machine = raises, raising if raises else reconfiguration
        state = self.machine.Reconfiguration(voter_list, target, b"", home, frozenset())
        super().__init__(net, voter_list, state, home=home, **rest)
        self.target = target

    def begin(self, *, alive: Collection[bytes] | None = None, retry: bool = False) -> None:
        """Start it now; see `reconfiguration.start`."""
        self._start()
        begun = self.machine.start(
            self.voter_list,
            self.target,
            node=self.home,
            alive=alive,
            now_s=self._now_s,
            rng=self._rng,
            codec=voter_list_codec,
            retry=retry,
            message_bytes=self.network.message_bytes,
        )
        self._take(begun)
        self._listen()

    def _take(self, step: Step[Reconfiguration]) -> None:
        super()._take(step)
        if self.state.message_bytes:  # as `Broadcaster.change` does
            self.state = self.state._replace(message_bytes=self.network.message_bytes)
