"""Faults of a network, as data and as rules for the bridge that forwards its packets."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from polity_cli.errors import BadInput

TABLE = "polity"


class Fault(NamedTuple):
    """This percentage of the packets from `sources` to `targets` is lost; 100 is a cut.

    With a `match` of nftables, only such packets are.
    """

    sources: frozenset[str]
    targets: frozenset[str]
    percent: int = 100
    match: str = ""

    def __str__(self) -> str:
        way = f"{_names(self.sources)} -> {_names(self.targets)}"
        way += f" {self.match}" if self.match else ""
        return f"cut {way}" if self.percent == 100 else f"loss {self.percent} % {way}"


def one_way(sources: Collection[str], targets: Collection[str], percent: int = 100) -> Fault:
    """Raises BadInput for an invalid percentage."""
    if not 0 < percent <= 100:
        raise BadInput(f"a share of 1 to 100 percent can be lost, not {percent}")
    return Fault(frozenset(sources), frozenset(targets), percent)


def both_ways(a: Collection[str], b: Collection[str], percent: int = 100) -> tuple[Fault, Fault]:
    return one_way(a, b, percent), one_way(b, a, percent)


def ruleset(faults: Iterable[Fault], ports: Mapping[str, str]) -> str:
    """Input for `nft -f` that replaces all earlier faults; `ports` are the links of the nodes."""

    def links(nodes: Iterable[str]) -> str:
        return "{ " + ", ".join(sorted(ports[node] for node in nodes)) + " }"

    def rule(fault: Fault) -> str:
        match = f"{fault.match} " if fault.match else ""
        share = "" if fault.percent == 100 else f"numgen random mod 100 < {fault.percent} "
        return f"  iifname {links(fault.sources)} oifname {links(fault.targets)} {match}{share}drop\n"

    # Declare the table first, so that `delete` finds one. nft applies the whole text atomically.
    return (
        f"table bridge {TABLE}\ndelete table bridge {TABLE}\ntable bridge {TABLE} {{\n chain faults {{\n"
        "  type filter hook forward priority 0; policy accept;\n"
        f"{''.join(map(rule, faults))} }}\n}}\n"
    )


def _names(nodes: Iterable[str]) -> str:
    return "+".join(sorted(nodes))
