"""Defines every error that polity raises, with its exit code and a hint about what to do next.

    PolityError                    1  unexpected
    ├── BadInput                   2  a role name, a quorum rule or an option that cannot be used
    │   └── BadType                   an argument of the library has the wrong type
    ├── RoleTaken                  3  another node or process has the role
    │   ├── LostElection              decided: another node holds the role
    │   │   └── Paused                the role is paused
    │   ├── SlotTaken                 decided: this slot or a later slot was already used
    │   └── Busy                      another process or hold on this node is already doing the same thing
    ├── GuardFailed                3  decided: the role has another holder or term than the given one
    ├── SlotFailed                 3  decided: the latest slot has no command that succeeded
    ├── WorkNotDone                3  `polity status` has found a problem with a service or job
    ├── TermRefused                3  decided: `polity guard` has seen a higher term
    ├── NotFit                     3  this node is not eligible, because its `only_if` failed
    │   └── Drained                   the node is drained; this is a RoleTaken too
    ├── StillWorking               3  a drain or a pause is not complete
    │   └── Pinned                    the service is pinned to its node
    ├── RoleUnfilled               4  decided: the role is vacant
    ├── NoQuorum                   5  too few voters answered, and nothing can take effect later
    ├── GuardBusy                  5  another command still runs under `polity guard`
    ├── OutcomeUnknown             6  the operation may have taken effect, or may still do so
    ├── RoleLost                 122  a hold lost its role
    ├── ElectionAborted          130  the caller gave up; the error says whether the operation may take effect
    ├── SerfError                  7  a problem with the Serf agent
    │   ├── SerfUnreachable           nothing listens at its address, or the connection was lost
    │   │   └── SerfUntrusted         another user's program listens there, and does not get the token
    │   ├── SerfTimeout               the agent did not answer in time
    │   ├── SerfAuthError             the agent requires a token, or a different token
    │   ├── SerfProtocolError         the answer is not Serf's RPC
    │   └── SerfRequestError          the agent refused the request
    ├── NotStarted               126  a command could not be started; 127: not found, 125: no memory
    └── Unfit                      8  a problem with this node or the cluster's voters
        ├── LedgerError               damaged, full, not writable, too new, or another node's
        ├── GuardError                the guard's state file is damaged, not writable, or not a guard's
        ├── FoundingRefused           a node is missing, or another bootstrap conflicts
        ├── NotFounded                the cluster has not been bootstrapped
        ├── TwoPolities               one Serf cluster contains two polity clusters
        └── BadConfiguration          the configuration file or the environment is invalid

The errors marked "decided" are definite answers. A time-out never raises a decided error; it raises
NoQuorum or OutcomeUnknown.
"""

from typing import override

__all__ = [
    "BadConfiguration",
    "BadInput",
    "BadType",
    "Busy",
    "Drained",
    "ElectionAborted",
    "FoundingRefused",
    "GuardBusy",
    "GuardError",
    "GuardFailed",
    "LedgerError",
    "LostElection",
    "NoQuorum",
    "NotFit",
    "NotFounded",
    "NotStarted",
    "OutcomeUnknown",
    "Paused",
    "Pinned",
    "PolityError",
    "RoleLost",
    "RoleTaken",
    "RoleUnfilled",
    "SerfAuthError",
    "SerfError",
    "SerfProtocolError",
    "SerfRequestError",
    "SerfTimeout",
    "SerfUnreachable",
    "SerfUntrusted",
    "SlotFailed",
    "SlotTaken",
    "StillWorking",
    "TermRefused",
    "TwoPolities",
    "Unfit",
    "WorkNotDone",
]


class PolityError(Exception):
    """The base class of all errors. `hint` says what to do next, and commands exit with `exit_code`."""

    exit_code = 1
    is_explained = False  # internal: the hint already says why votes were missing

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint

    @override
    def __reduce__(self) -> tuple[object, ...]:
        """Make errors picklable. By default pickle would call `__init__` without its keyword arguments."""
        return type(self).__new__, (type(self),), {**vars(self), "args": self.args}


class BadInput(PolityError, ValueError):
    """A role name, quorum rule, option or argument is invalid."""

    exit_code = 2


class BadType(BadInput, TypeError):
    """An argument has the wrong type."""


class RoleTaken(PolityError):
    """The base class of errors that mean that another node or process is responsible for the role.

    In a `LostElection` or `Busy`, `reason` is the comment that the holder gave as `reason` or `--reason`. It
    is empty if there is none. Without a local `polity agent`, it is known only if this node's ledger has it.
    """

    exit_code = 3
    reason = ""


class SlotTaken(RoleTaken):
    """This slot or a later one has already been used.

    `is_news` is True if the user should be notified, because the slot was missed or may be the wrong one.
    """

    def __init__(self, message: str, *, is_news: bool = False, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.is_news = is_news


class SlotFailed(PolityError):
    """No command succeeded in the job's latest slot."""

    exit_code = 3


class WorkNotDone(PolityError):
    """`polity status` found a service or job that is not running as it should."""

    exit_code = 3


class LostElection(RoleTaken):
    """Another node, `holder`, holds the role in `term`. `is_gone` is True unless Serf shows it as alive."""

    def __init__(
        self, message: str, *, holder: str, term: int, is_gone: bool = False, hint: str = ""
    ) -> None:
        super().__init__(message, hint=hint)
        self.holder = holder
        self.term = term
        self.is_gone = is_gone


class Paused(LostElection):
    """The role is paused, so no node may have it."""


class StillWorking(PolityError):
    """A drain, pause or move did not finish. The message says what it is still waiting for."""

    exit_code = 3


class Pinned(StillWorking):
    """The service is pinned to its node, so nothing may move or stop it."""


class GuardFailed(PolityError):
    """The role's holder or term is not the one that the caller required.

    The guard here is a condition such as `holder=` or `--term`. For `polity guard`, see `GuardError`.
    """

    exit_code = 3


class TermRefused(PolityError):
    """`polity guard` rejected `term`, because it has already seen the later term `highest`."""

    exit_code = 3

    def __init__(self, message: str, *, term: int, highest: int, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.term = term
        self.highest = highest


class Busy(RoleTaken):
    """Another process or hold on this node is already using the role."""


class NotFit(PolityError):
    """This node is not eligible for the role, for example because its `only_if` command failed.

    Another node can take the role. A fault that someone has to fix raises `Unfit` instead.
    """

    exit_code = 3


class Drained(NotFit, RoleTaken):
    """The node is drained, so it leaves all roles to other nodes."""


class RoleUnfilled(PolityError):
    """The role is vacant."""

    exit_code = 4


class NoQuorum(PolityError):
    """Too few voters answered. The operation did not take effect, and cannot take effect later.

    `lack` describes what is missing for a quorum, without mentioning the operation.
    """

    exit_code = 5
    is_unanswered = False  # internal: no voter answered a request for the voter list

    def __init__(self, message: str, *, lack: str = "", hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.lack = lack or message


class GuardBusy(PolityError):
    """Another command is still running under `polity guard`."""

    exit_code = 5


class OutcomeUnknown(PolityError):
    """The operation may have taken effect, or may still do so. Repeat it, or query the role, to find out."""

    exit_code = 6


class RoleLost(PolityError):
    """A `Hold` lost its role. `why` gives the cause."""

    exit_code = 122

    def __init__(self, message: str, *, why: str, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.why = why


class ElectionAborted(PolityError):
    """The caller aborted the operation. `may_take_effect` is False only if it can never take effect."""

    exit_code = 130

    def __init__(self, message: str, *, may_take_effect: bool, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.may_take_effect = may_take_effect


class SerfError(PolityError):
    """The base class of errors in communicating with the Serf agent."""

    exit_code = 7


class SerfUnreachable(SerfError, ConnectionError):
    """Nothing is listening at Serf's RPC address, or the connection was lost."""


class SerfUntrusted(SerfUnreachable):
    """Another user's program is listening at Serf's RPC address, so the token was not sent.

    This counts as an unreachable Serf agent and is retried, so a local user cannot use it to stop a service.
    """

    user = ""  # internal: the name or ID of that user, for another hint


class SerfTimeout(SerfError, TimeoutError):
    """The Serf agent did not answer in time."""


class SerfAuthError(SerfError):
    """The Serf agent requires an RPC token, or rejected the one that was sent."""


class SerfProtocolError(SerfError):
    """The response does not follow Serf's RPC protocol."""


class SerfRequestError(SerfError):
    """The Serf agent rejected the request. `str(error)` is its own message."""


class NotStarted(PolityError):
    """A command could not be started.

    As in env(1), `exit_code` is 127 if it was not found, 125 if resources ran out, and otherwise 126.
    """

    exit_code = 126

    def __init__(self, message: str, exit_code: int, *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.exit_code = exit_code


class Unfit(PolityError):
    """The base class of problems with this node or with the cluster's voters.

    Someone usually has to fix the cause. A node that is merely not eligible for a role raises `NotFit`.
    """

    exit_code = 8


class LedgerError(Unfit):
    """The ledger is damaged, full, not writable, from a newer version, or from another node."""


class GuardError(Unfit):
    """The state file of `polity guard` is damaged, not writable, or some other kind of file.

    An operation whose condition on the holder or term does not hold raises `GuardFailed` instead.
    """


class FoundingRefused(Unfit):
    """The cluster could not be bootstrapped, because a node is missing or another bootstrap conflicts."""


class NotFounded(Unfit):
    """The cluster has not been bootstrapped yet."""


class TwoPolities(Unfit):
    """The Serf cluster contains two separately bootstrapped polity clusters."""

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.clusters: dict[bytes, list[str]] = {}  # internal: the nodes that answered, by cluster ID


class BadConfiguration(Unfit):
    """The configuration file or an environment variable is invalid."""
