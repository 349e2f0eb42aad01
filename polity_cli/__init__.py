"""Leader election, jobs and highly available services for Serf clusters.

The public API consists of the names in `__all__`; start with `Polity`. The library is imported on first use,
because `polity-hook` imports this package for every query and does not need the library.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = [
    "BadConfiguration",
    "BadInput",
    "BadType",
    "Busy",
    "Drained",
    "Election",
    "ElectionAborted",
    "FoundingRefused",
    "GuardBusy",
    "GuardError",
    "GuardFailed",
    "Held",
    "HistoryEntry",
    "Hold",
    "LamportWindow",
    "LedgerError",
    "Level",
    "LostElection",
    "Maintenance",
    "NoQuorum",
    "NotFit",
    "NotFounded",
    "NotStarted",
    "OutcomeUnknown",
    "Paused",
    "Pinned",
    "Polity",
    "PolityError",
    "Problem",
    "QuorumPercentage",
    "RoleChange",
    "RoleLost",
    "RoleTaken",
    "RoleUnfilled",
    "ScheduledJob",
    "SerfAuthError",
    "SerfClient",
    "SerfError",
    "SerfProtocolError",
    "SerfRequestError",
    "SerfTimeout",
    "SerfUnreachable",
    "SerfUntrusted",
    "Service",
    "SimpleMajority",
    "SlotFailed",
    "SlotTaken",
    "Standby",
    "StillWorking",
    "Tenure",
    "TermRefused",
    "TwoPolities",
    "Unfit",
    "Watch",
    "Work",
    "WorkNotDone",
]

_MODULES = {
    "__version__": "polity_cli.version",
    "Polity": "polity_cli.api",
    "Election": "polity_cli.library.election",
    "Watch": "polity_cli.roles.watch.iterator",
    "RoleChange": "polity_cli.roles.watch.outbox",
    "Hold": "polity_cli.library.hold",
    "Held": "polity_cli.library.standby",
    "Standby": "polity_cli.library.standby",
    "SerfClient": "polity_cli.serf.client",
    "QuorumPercentage": "polity_cli.core.consensus.quorum",
    "SimpleMajority": "polity_cli.core.consensus.quorum",
    "LamportWindow": "polity_cli.serf.lamport",
    "Tenure": "polity_cli.core.consensus.tenure",
    "HistoryEntry": "polity_cli.core.consensus.history",
    "Level": "polity_cli.monitoring.status.work",
    "Maintenance": "polity_cli.monitoring.status.work",
    "Problem": "polity_cli.monitoring.status.work",
    "ScheduledJob": "polity_cli.monitoring.status.work",
    "Service": "polity_cli.monitoring.status.work",
    "Work": "polity_cli.monitoring.status.work",
}
"""The module of each name, except for the errors."""

if TYPE_CHECKING:  # type checkers and editors cannot follow `__getattr__`
    from polity_cli.api import Polity
    from polity_cli.core.consensus.history import HistoryEntry
    from polity_cli.core.consensus.quorum import QuorumPercentage, SimpleMajority
    from polity_cli.core.consensus.tenure import Tenure
    from polity_cli.errors import (
        BadConfiguration,
        BadInput,
        BadType,
        Busy,
        Drained,
        ElectionAborted,
        FoundingRefused,
        GuardBusy,
        GuardError,
        GuardFailed,
        LedgerError,
        LostElection,
        NoQuorum,
        NotFit,
        NotFounded,
        NotStarted,
        OutcomeUnknown,
        Paused,
        Pinned,
        PolityError,
        RoleLost,
        RoleTaken,
        RoleUnfilled,
        SerfAuthError,
        SerfError,
        SerfProtocolError,
        SerfRequestError,
        SerfTimeout,
        SerfUnreachable,
        SerfUntrusted,
        SlotFailed,
        SlotTaken,
        StillWorking,
        TermRefused,
        TwoPolities,
        Unfit,
        WorkNotDone,
    )
    from polity_cli.library.election import Election
    from polity_cli.library.hold import Hold
    from polity_cli.library.standby import Held, Standby
    from polity_cli.monitoring.status.work import Level, Maintenance, Problem, ScheduledJob, Service, Work
    from polity_cli.roles.watch.iterator import Watch
    from polity_cli.roles.watch.outbox import RoleChange
    from polity_cli.serf.client import SerfClient
    from polity_cli.serf.lamport import LamportWindow
    from polity_cli.version import __version__ as __version__
else:  # Hide `__getattr__` from type checkers, which would otherwise accept any name.

    def __getattr__(name: str) -> object:
        if name not in __all__ and name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name in __all__:
            for module in _MODULES.values():  # all of them, so that an upgrade cannot come between two names
                import_module(module)
        return getattr(import_module(_MODULES.get(name, "polity_cli.errors")), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_MODULES})
