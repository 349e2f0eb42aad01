"""Searches all orders of events for the shipped rules of the mark:
`python -m tests.proofs.mirror.model FAULTS`.

Claims: no stale copy works, and the only current copy is never overwritten. The model has no work lock, so
either half may try to start at any time. Each write of the mark may arrive late, even after a boot.

It assumes that a disk fails only while the other copy is current, or once the mark names it. In that case
its half is primary, or neither is: DRBD thaws a stale primary that meets a diskless secondary. It also
assumes that a rescue takes longer than DRBD's time-out, and that a supervisor sees each state of its disk.
"""

import sys
from collections import deque
from typing import NamedTuple

from polity_cli.services.units.storage.mirror import rules
from polity_cli.services.units.storage.mirror.rules import Current, MirrorLink, PeerCopy
from tests.proofs.checkers.operation import Violation
from tests.proofs.mirror import pair as drbd
from tests.proofs.mirror.pair import Pair

ANY = "any fault"


class Call(NamedTuple):
    """A supervisor's round or a handler, before its next `step`."""

    step: str
    value: Current | None = None
    is_latest: bool = False
    """Whether the mark still has the term that was read."""


class Node(NamedTuple):
    current: Current = Current.BOTH
    is_working: bool = False
    keeper: Call | None = None
    handler: Call | None = None
    in_flight: frozenset[Current] = frozenset()
    """The writes that would take effect if they arrived now."""


class World(NamedTuple):
    pair: Pair
    own: Node
    other: Node
    faults: tuple[str, ...]
    """The names of those that may still happen, in their order."""

    def swapped(self):
        return World(self.pair.swapped(), self.other, self.own, self.faults)

    def with_own(self, **fields):
        return self._replace(own=self.own._replace(**fields))

    def knowing(self, **fields):
        return self._replace(pair=self.pair._replace(own=self.pair.own.showing(**fields)))

    @property
    def replica(self):
        return self.pair.own.replica


# The mark. Planted bugs replace these functions, or the rules.


def written(world, value):
    theirs = Current.OTHER if value in (Current.OWN, Current.ACCEPTED) else value
    return world._replace(own=in_new_term(world.own, value), other=in_new_term(world.other, theirs))


def in_new_term(node, value):
    keeper, handler = (call and call._replace(is_latest=False) for call in (node.keeper, node.handler))
    return Node(value, node.is_working, keeper, handler)


def rescued(world):
    return written(world, Current.UNKNOWN)


def thawed(world):
    """End the work, and only then let frozen writes complete."""
    pair = drbd.resume(world.pair)
    if rules.must_disconnect(world.replica):
        pair = drbd.disconnect(pair)
    return world.with_own(is_working=False)._replace(pair=drbd.demote(pair))


def _sent(world, call, value):
    return world.with_own(in_flight=world.own.in_flight | {value}) if call.is_latest and value else world


# The steps of one side


def _keeper_steps(world):
    node, replica, call = world.own, world.replica, world.own.keeper
    idle = world.with_own(keeper=None)
    if replica.link is MirrorLink.DOWN:
        return
    if call is None:
        yield "reads the mark", world.with_own(keeper=Call("observe", node.current, is_latest=True))
        if replica.is_primary:
            yield "stops", thawed(world)
    elif call.step == "observe":
        value = rules.next_mark(call.value, replica, is_working=node.is_working)
        yield f"observes, and sends {value}", _sent(idle, call, value)
        if value is Current.QUESTIONED and call.is_latest:
            yield "asks", written(idle, value).knowing(has_asked=True)
        if rules.is_answered(call.value, replica):
            yield "has its answer", idle.knowing(was_proven=True)
        discards = rules.must_discard(call.value, replica, PeerCopy.CURRENT)
        yield "connects", idle._replace(pair=drbd.connect(world.pair, discards=discards))
        if rules.may_promote(call.value, replica) and not replica.is_primary:
            yield "decides to start", world.with_own(keeper=Call("promote", call.value))
    elif call.step == "promote":
        yield "gives up", idle
        pair = drbd.promote(world.pair, force=call.value is Current.ACCEPTED)
        yield "promotes", world.with_own(keeper=Call("start"))._replace(pair=pair)
        if drbd.asks_before_promotion(replica) and node.handler is None:
            yield "has DRBD ask", world.with_own(handler=Call("read"))
    elif not rules.may_promote(node.current, replica):
        yield "gives up", idle
    else:
        value = rules.next_mark(node.current, replica, is_working=True)
        yield "starts", (written(idle, value) if value else idle).with_own(is_working=True)


def _handler_steps(world):
    call = world.own.handler
    ended = world.with_own(handler=None)
    if call is None:
        return
    if call.step == "read":
        yield "handler reads", world.with_own(handler=Call("observe", world.own.current, is_latest=True))
    elif call.step == "exit":
        yield "handler says yes", ended._replace(pair=drbd.outdate_peer(world.pair))
    elif not call.is_latest:
        yield "handler begins again", world.with_own(handler=Call("read"))
    elif call.step == "write":
        yield "handler wins", written(world, Current.OWN).with_own(handler=Call("exit"))
    elif rules.may_work_alone(call.value, world.replica):
        waiting = world.with_own(handler=Call("write", is_latest=True))
        yield "handler sends", _sent(waiting, call, Current.OWN)
    else:
        yield "handler says no", ended


def _drbd_steps(world):
    if world.own.is_working:
        yield "confirms a write", world._replace(pair=drbd.write(world.pair))
    for step in (drbd.attach, drbd.finish_resync):
        yield step.__name__, world._replace(pair=step(world.pair))
    if pair := drbd.time_out(world.pair):
        handler = Call("read") if pair.own.replica.is_frozen else None
        yield "times out", world._replace(pair=pair).with_own(handler=handler)
    if pair := drbd.handshake(world.pair):  # DRBD ignores the handlers of an earlier connection
        nodes = (node._replace(handler=None) for node in (world.own, world.other))
        yield "shakes hands", World(pair, *nodes, world.faults)


def _faults(world):
    pair = world.pair
    for fault in (drbd.cut, drbd.leave, drbd.lose_last_packet):
        yield fault.__name__, world._replace(pair=fault(pair))
    dead = world.with_own(is_working=False, keeper=None, handler=None)
    yield "crashes", dead._replace(pair=drbd.crash(pair))
    is_marked = world.own.current is Current.OWN and Current.BOTH not in world.own.in_flight
    thaws_peer = pair.other.replica.is_primary and not world.replica.is_primary
    if (is_marked and not thaws_peer) or (pair.other.has_all and not pair.other.stored):
        yield "loses its disk", world._replace(pair=drbd.fail_disk(pair))
    is_at_rest = not any(node.keeper or node.handler for node in (world.own, world.other))
    if is_at_rest and world.replica.is_connected == pair.other.replica.is_connected == pair.is_linked:
        yield "is rescued", rescued(world)
        if (
            world.replica.is_usable
            and not world.replica.is_primary
            and pair.other.replica.link is MirrorLink.DOWN
        ):
            yield "accepts the loss", written(world._replace(pair=drbd.forgive(pair)), Current.ACCEPTED)


def _steps(world):
    yield from _keeper_steps(world)
    yield from _handler_steps(world)
    yield from _drbd_steps(world)
    for value in world.own.in_flight:
        yield f"has its {value} arrive", written(world, value)
    if world.faults:
        for name, after in _faults(world._replace(faults=world.faults[1:])):
            if world.faults[0] in (name, ANY):
                yield name, after


def search(faults, mark=Current.BOTH):
    """Return the number of states. Raises Violation with a shortest way to it."""
    first = written(World(drbd.promote(Pair()), Node(is_working=True), Node(), faults), mark)
    ways = {first: None}
    pending = deque([first])
    while pending:
        world = pending.popleft()
        try:
            steps = [("a", name, after) for name, after in _steps(world) if after.pair]
            steps += [("b", name, after.swapped()) for name, after in _steps(world.swapped()) if after.pair]
        except Violation as violation:
            raise Violation(f"{violation}: {_way_to(world, ways)}") from None
        for side, name, after in steps:
            if after not in ways and after.swapped() not in ways:
                ways[after] = world, side, name
                pending.append(after)
    return len(ways)


def _way_to(world, ways):
    steps = []
    while ways[world]:
        world, side, name = ways[world]
        steps.append(f"{side} {name}")
    return "; ".join(reversed(steps))


if __name__ == "__main__":
    print(f"{search((ANY,) * int(sys.argv[1]))} states, and no violation")
