"""Plans the moves of `polity rebalance`. The functions are pure.

Among the placements that put each service on its preferred node, the plan picks the
most even one, which minimises the sum of the squared numbers of services per node. Ties go to the placement
that needs the fewest moves.

This is a minimum-cost flow problem, solved by successive shortest paths. Seats are placed one at a time. Each
goes to the least loaded node that it can reach, if necessary by pushing seats that are already placed to
other nodes.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple


class SeatOptions(NamedTuple):
    """The current and the possible nodes of a service's seats. `preferred_node`, if set, is one of them."""

    holders: frozenset[str]
    standbys: frozenset[str]
    preferred_node: str | None = None

    @property
    def free_nodes(self) -> frozenset[str]:
        """The nodes available to the seats that are not placed on the preferred node."""
        return (self.holders | self.standbys) - {self.preferred_node}

    def moves_needed_for(self, node: str) -> int:
        """Return the cost of placing a seat on `node`, which is 0 if one is already there."""
        return 0 if node in self.holders else 1


class Move(NamedTuple):
    role: str
    source: str
    target: str


class _Route(NamedTuple):
    """A way to add one seat to a node. `moves` is the number of moves that it adds to the plan."""

    moves: int
    first_node: str
    pushes: tuple[Move, ...] = ()


def plan(services: Mapping[str, SeatOptions], staying: Mapping[str, int]) -> list[Move]:
    """Return the moves, starting with those to a preferred node.

    `staying` is the number of seats on each node that cannot move.
    """
    placement = _Placement(services, staying)
    for role, options in sorted(services.items()):
        preferred_nodes = 0 if options.preferred_node is None else 1
        for _ in range(len(options.holders) - preferred_nodes):
            placement.add_seat(role)
    moves = []
    for role, options in sorted(services.items()):
        nodes = placement.nodes[role] | ({options.preferred_node} if options.preferred_node else set())
        sources = sorted(options.holders - nodes)
        targets = sorted(nodes - options.holders)
        moves += [Move(role, source, target) for source, target in zip(sources, targets, strict=True)]
    return sorted(moves, key=lambda move: move.target != services[move.role].preferred_node)


class _Placement:
    """The best placement of the seats that were added so far. `nodes` excludes the preferred nodes."""

    def __init__(self, services: Mapping[str, SeatOptions], staying: Mapping[str, int]) -> None:
        self.nodes: dict[str, set[str]] = {role: set() for role in sorted(services)}
        self._services = services
        self._load = Counter(staying) + Counter(
            options.preferred_node for options in services.values() if options.preferred_node
        )

    def add_seat(self, role: str) -> None:
        routes = self._shortest_routes(role)
        least_loaded = min(routes, key=lambda node: (self._load[node], routes[node].moves, node))
        self._load[least_loaded] += 1
        self.nodes[role].add(routes[least_loaded].first_node)
        for push in routes[least_loaded].pushes:
            self.nodes[push.role].remove(push.source)
            self.nodes[push.role].add(push.target)

    def _shortest_routes(self, role: str) -> dict[str, _Route]:
        """Return the shortest route to each node that a new seat of `role` can reach (Bellman-Ford)."""
        routes = {
            node: _Route(self._services[role].moves_needed_for(node), node)
            for node in self._available_nodes(role)
        }
        pushes = self._cheapest_pushes()
        has_changed = True
        while has_changed:
            has_changed = False
            for push in pushes:
                if push.source not in routes:
                    continue
                before = routes[push.source]
                moves = before.moves + self._added_moves(push)
                if push.target not in routes or moves < routes[push.target].moves:
                    routes[push.target] = _Route(moves, before.first_node, (*before.pushes, push))
                    has_changed = True
        return routes

    def _cheapest_pushes(self) -> list[Move]:
        """Return the cheapest push of a placed seat between each pair of nodes."""
        cheapest: dict[tuple[str, str], Move] = {}
        for role, sources in self.nodes.items():
            for source in sorted(sources):
                for target in self._available_nodes(role):
                    push = Move(role, source, target)
                    known = cheapest.setdefault((source, target), push)
                    if self._added_moves(push) < self._added_moves(known):
                        cheapest[source, target] = push
        return list(cheapest.values())

    def _available_nodes(self, role: str) -> list[str]:
        return sorted(self._services[role].free_nodes - self.nodes[role])

    def _added_moves(self, push: Move) -> int:
        options = self._services[push.role]
        return options.moves_needed_for(push.target) - options.moves_needed_for(push.source)
