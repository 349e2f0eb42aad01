"""Run a job or a service on one node of a Serf cluster.

The library consists of the names in `__all__`. Each name is imported on first use, because `polity-hook`
imports this package for every query and does not need the library.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = [
    "Busy",
    "Election",
    "ElectionAborted",
    "GuardFailed",
    "Hold",
    "LamportWindow",
    "LostElection",
    "NoQuorum",
    "OutcomeUnknown",
    "Polity",
    "PolityError",
    "QuorumPercentage",
    "RoleChange",
    "RoleLost",
    "RoleUnfilled",
    "SerfClient",
    "SimpleMajority",
    "SlotTaken",
    "Tenure",
    "Watch",
]

_MODULES = {
    "__version__": "polity_cli.version",
    "Polity": "polity_cli.api",
    "Election": "polity_cli.api",
    "Watch": "polity_cli.watch.iterator",
    "RoleChange": "polity_cli.watch.outbox",
    "Hold": "polity_cli.run.hold",
    "SerfClient": "polity_cli.serf.client",
    "QuorumPercentage": "polity_cli.consensus.quorum",
    "SimpleMajority": "polity_cli.consensus.quorum",
    "LamportWindow": "polity_cli.serf.lamport",
    "Tenure": "polity_cli.consensus.tenure",
}
"""The module of each name, except for the errors."""

if TYPE_CHECKING:  # type checkers and editors cannot follow `__getattr__`
    from polity_cli.api import Election, Polity
    from polity_cli.consensus.quorum import QuorumPercentage, SimpleMajority
    from polity_cli.consensus.tenure import Tenure
    from polity_cli.errors import (
        Busy,
        ElectionAborted,
        GuardFailed,
        LostElection,
        NoQuorum,
        OutcomeUnknown,
        PolityError,
        RoleLost,
        RoleUnfilled,
        SlotTaken,
    )
    from polity_cli.run.hold import Hold
    from polity_cli.serf.client import SerfClient
    from polity_cli.serf.lamport import LamportWindow
    from polity_cli.version import __version__ as __version__
    from polity_cli.watch.iterator import Watch
    from polity_cli.watch.outbox import RoleChange


def __getattr__(name: str) -> object:
    if name not in __all__ and name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES.get(name, "polity_cli.errors")), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_MODULES})
