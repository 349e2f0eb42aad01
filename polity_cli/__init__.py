"""Run a job or a service on one node of a Serf cluster.

The library consists of the names below. Each name is imported on first use, because `polity-hook` imports
this package for every query and does not need the library.
"""

from importlib import import_module
from typing import TYPE_CHECKING

_MODULES = {
    "__version__": "polity_cli.version",
    "Polity": "polity_cli.api",
    "Election": "polity_cli.api",
    "Watch": "polity_cli.watch.iterator",
    "RoleChange": "polity_cli.watch.outbox",
    "Hold": "polity_cli.run.hold",
    "Busy": "polity_cli.errors",
    "RoleLost": "polity_cli.errors",
    "SerfClient": "polity_cli.serf.client",
    "QuorumPercentage": "polity_cli.consensus.quorum",
    "SimpleMajority": "polity_cli.consensus.quorum",
    "LamportWindow": "polity_cli.serf.lamport",
    "Tenure": "polity_cli.consensus.tenure",
    "ElectionAborted": "polity_cli.errors",
    "GuardFailed": "polity_cli.errors",
    "LostElection": "polity_cli.errors",
    "NoQuorum": "polity_cli.errors",
    "OutcomeUnknown": "polity_cli.errors",
    "PolityError": "polity_cli.errors",
    "RoleUnfilled": "polity_cli.errors",
    "SlotTaken": "polity_cli.errors",
}

if TYPE_CHECKING:  # type checkers and editors cannot follow `__getattr__`
    from polity_cli.api import Election as Election
    from polity_cli.api import Polity as Polity
    from polity_cli.consensus.quorum import QuorumPercentage as QuorumPercentage
    from polity_cli.consensus.quorum import SimpleMajority as SimpleMajority
    from polity_cli.consensus.tenure import Tenure as Tenure
    from polity_cli.errors import Busy as Busy
    from polity_cli.errors import ElectionAborted as ElectionAborted
    from polity_cli.errors import GuardFailed as GuardFailed
    from polity_cli.errors import LostElection as LostElection
    from polity_cli.errors import NoQuorum as NoQuorum
    from polity_cli.errors import OutcomeUnknown as OutcomeUnknown
    from polity_cli.errors import PolityError as PolityError
    from polity_cli.errors import RoleLost as RoleLost
    from polity_cli.errors import RoleUnfilled as RoleUnfilled
    from polity_cli.errors import SlotTaken as SlotTaken
    from polity_cli.run.hold import Hold as Hold
    from polity_cli.serf.client import SerfClient as SerfClient
    from polity_cli.serf.lamport import LamportWindow as LamportWindow
    from polity_cli.version import __version__ as __version__
    from polity_cli.watch.iterator import Watch as Watch
    from polity_cli.watch.outbox import RoleChange as RoleChange


def __getattr__(name: str) -> object:
    module = _MODULES.get(name)
    if module is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(module), name)


def __dir__() -> list[str]:
    return sorted([*globals(), *_MODULES])
