"""The list of planted bugs."""

from collections.abc import Callable
from importlib import import_module
from typing import NamedTuple

import pytest

from tests.proofs.planted_bugs.checks import Check

Plant = Callable[[pytest.MonkeyPatch], None]


class Bug(NamedTuple):
    """`plant` patches the shipped code. Each of the `checks` finds the bug; of a harmless one, none does."""

    name: str
    plant: Plant
    checks: tuple[Check, ...]
    is_harmless: bool = False


_BUGS: dict[str, Bug] = {}


def bug(*checks: Check, is_harmless: bool = False) -> Callable[[Plant], Plant]:
    """Plant what the decorated function does, and expect each of these checks to find it."""
    assert checks

    def add(plant: Plant) -> Plant:
        _BUGS[plant.__name__] = Bug(plant.__name__, plant, checks, is_harmless)
        return plant

    return add


def harmless(*checks: Check) -> Callable[[Plant], Plant]:
    """Plant what the decorated function does, and expect none of these checks to find anything."""
    return bug(*checks, is_harmless=True)


def all_bugs() -> dict[str, Bug]:
    for module in (
        "quorums",
        "acceptor",
        "proposer",
        "tenures",
        "delivery",
        "reconfiguration",
        "harmless_reconfiguration",
        "horizon",
        "ways",
        "routing",
        "slow_agents",
        "overload",
        "heartbeats",
        "holder",
        "other_clusters",
        "group_start",
        "take_over",
        "leased_elections",
        "lease_pages",
        "new_address",
        "log_copies",
        "outside_work",
        "running_work",
        "rescues",
        "lost_quorum",
        "mirrors",
        "managed_services",
        "resources",
        "reservations",
        "double_mounts",
    ):
        import_module(f"tests.proofs.planted_bugs.{module}")
    return _BUGS
