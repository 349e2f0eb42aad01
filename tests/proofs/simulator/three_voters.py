"""Three voters on a simulated network, for the tests of the simulator."""

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus.operation import Order, Outcome, Purpose
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.faults import Fault, Parcel
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import Observer, Seeded, SimNet
from tests.proofs.simulator.operations import SimOperation
from tests.proofs.simulator.voter_lists import ROLE, THREE, enter, first_voter_list, voter_id


class Log(Observer):
    """Records what happened, in words."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def arrived(self, parcel: Parcel, reply: bytes | None) -> None:
        self.lines.append(
            f"{parcel.way.value} {parcel.route.value} at {parcel.target}: "
            f"{'silence' if reply is None else 'answer'}"
        )

    def happened(self, node: str, what: str) -> None:
        self.lines.append(f"{node} {what}")


def network(*faults: Fault, seed: int = 1, observer: Observer | None = None) -> tuple[SimNet, VoterList]:
    """Three voters on n0 to n2 that have entered a voter list, and n3 without a voter."""
    voter_list = first_voter_list(THREE)
    net = SimNet(handler.answer, seed=seed, faults=faults, observer=observer)
    for number in range(3):
        ledger = MemoryLedger(voter_id(number))
        enter(ledger, voter_list)
        net.add(f"n{number}", ledger)
    net.add("n3")
    return net, voter_list


def operations(net: SimNet, node: str, seed: int = 1) -> Broadcaster:
    return Broadcaster(net.port(node), rng=Seeded(seed))


def run(
    net: SimNet, voter_list: VoterList, purpose: Purpose, node: str = "n0", *, timeout_s: float = 15.0
) -> Outcome:
    """Run an operation with the shipped `Broadcaster`."""
    order = Order(purpose, ROLE, node, Seeded(net.tick).id())
    return run_operation(
        operations(net, node, net.tick),
        order,
        voter_list,
        local=None,
        deadline=Deadline(timeout_s),
    )


def operation(
    net: SimNet, voter_list: VoterList, name: str, home: str, *, seed: int, dies_after: int | None = None
) -> SimOperation:
    rng = Seeded(seed)
    order = Order(Purpose.ELECT, ROLE, home, rng.id())
    return SimOperation(
        net, order, voter_list, name=name, home=home, rng=rng, limit_s=20.0, dies_after=dies_after
    )
