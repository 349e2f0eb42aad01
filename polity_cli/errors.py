"""Every error that polity raises, with its exit code and a hint about what to do next.

    PolityError                    1  unexpected
    ├── BadInput                   2  a role name, a quorum rule or an option that cannot be used
    │   └── BadType                   an argument of the library has the wrong type
    ├── RoleTaken                  3  somebody else has the role
    │   ├── LostElection              decided: another node holds the role
    │   │   └── Paused                the role is paused
    │   ├── SlotTaken                 decided: this slot or a later slot was already used
    │   └── Busy                      another process or block on this node is already doing the same thing
    ├── GuardFailed                3  decided: the role has another holder or term than the given one
    ├── SlotFailed                 3  decided: the latest slot has no command that succeeded
    ├── WorkNotDone                3  `polity status` has found a service or a job in trouble
    ├── TermRefused                3  decided: `polity guard` has seen a higher term
    ├── NotFit                     3  `only_if` of the role's table has failed on this node
    │   └── Drained                   the node is drained; this is a RoleTaken too
    ├── StillWorking               3  a drain or a pause is not complete
    │   └── Pinned                    the service is pinned to its node
    ├── RoleUnfilled               4  decided: the role is vacant
    ├── NoQuorum                   5  too few voters answered, and nothing can take effect later
    ├── GuardBusy                  5  another command still runs under `polity guard`
    ├── OutcomeUnknown             6  the operation may have taken effect, or may still do so
    ├── RoleLost                 122  a block has lost the role that it held
    ├── ElectionAborted          130  the caller gave up; the error says whether the operation may take effect
    ├── SerfError                  7  a problem with the Serf agent
    │   ├── SerfUnreachable           nothing listens at its address, or the connection was lost
    │   │   └── SerfUntrusted         another user's program listens there, and does not get the token
    │   ├── SerfTimeout               the agent did not answer in time
    │   ├── SerfAuthError             the agent requires a token, or a different token
    │   ├── SerfProtocolError         the answer is not Serf's RPC
    │   └── SerfRequestError          the agent refused the request
    ├── NotStarted               126  a command could not be started; 127: not found, 125: no memory
    └── Unfit                      8  a problem with this node or the electorate
        ├── LedgerError               damaged, full, not writable, too new, or another node's
        ├── GuardError                the guard's state file is damaged, not writable, or not a guard's
        ├── FoundingRefused           a node is missing, or another founding is in the way
        ├── NotFounded                there is no polity yet
        ├── TwoPolities               two separate polities meet in one Serf cluster
        └── BadConfiguration          the configuration file or the environment is invalid

The errors marked "decided" are definite answers. A time-out never raises a decided error; it raises
NoQuorum or OutcomeUnknown.
"""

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
    """The base of all errors. `hint` says what to do next. Commands exit with `exit_code`."""

    exit_code = 1

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint

    def __reduce__(self) -> tuple[object, ...]:
        """Make errors picklable. By default pickle would call `__init__` without its keyword arguments."""
        return type(self).__new__, (type(self),), {**vars(self), "args": self.args}


class BadInput(PolityError, ValueError):
    exit_code = 2


class BadType(BadInput, TypeError):
    pass


class RoleTaken(PolityError):
    """The base of the errors after which a program leaves the work to others."""

    exit_code = 3


class SlotTaken(RoleTaken):
    """`is_news` is True if the user must be notified: the slot is lost, or may be the wrong slot."""

    def __init__(self, message: str, *, is_news: bool = False, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.is_news = is_news


class SlotFailed(PolityError):
    exit_code = 3


class WorkNotDone(PolityError):
    exit_code = 3


class LostElection(RoleTaken):
    """`holder` holds the role in term `term`. `is_gone` is True unless Serf shows the holder alive."""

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
    """A drain or a pause is not complete. The message says what it has done, and what it waits for."""

    exit_code = 3


class Pinned(StillWorking):
    """The service is pinned to its node, so nothing may move or stop it."""


class GuardFailed(PolityError):
    exit_code = 3


class TermRefused(PolityError):
    """The guard was given `term`, but has already seen `highest`."""

    exit_code = 3

    def __init__(self, message: str, *, term: int, highest: int, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.term = term
        self.highest = highest


class Busy(RoleTaken):
    pass


class NotFit(PolityError):
    """The command `only_if` of the role's table has failed on this node."""

    exit_code = 3


class Drained(NotFit, RoleTaken):
    """The node is drained, so it leaves all roles to other nodes."""


class RoleUnfilled(PolityError):
    exit_code = 4


class NoQuorum(PolityError):
    """`lack` says what is missing for a quorum, without naming the operation that needed it."""

    exit_code = 5

    def __init__(self, message: str, *, lack: str = "", hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.lack = lack or message


class GuardBusy(PolityError):
    exit_code = 5


class OutcomeUnknown(PolityError):
    exit_code = 6


class RoleLost(PolityError):
    """The role of a `Hold` was lost, for the reason `why`."""

    exit_code = 122

    def __init__(self, message: str, *, why: str, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.why = why


class ElectionAborted(PolityError):
    """`may_take_effect` is False only if the operation can never take effect."""

    exit_code = 130

    def __init__(self, message: str, *, may_take_effect: bool, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.may_take_effect = may_take_effect


class SerfError(PolityError):
    exit_code = 7


class SerfUnreachable(SerfError, ConnectionError):
    pass


class SerfUntrusted(SerfUnreachable):
    """A process that waits for Serf goes on waiting, so that no local user can end a service this way."""


class SerfTimeout(SerfError, TimeoutError):
    pass


class SerfAuthError(SerfError):
    pass


class SerfProtocolError(SerfError):
    pass


class SerfRequestError(SerfError):
    """`str(error)` is the agent's own text."""


class NotStarted(PolityError):
    """`exit_code` is the code that env(1) uses for the same failure."""

    exit_code = 126

    def __init__(self, message: str, exit_code: int, *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.exit_code = exit_code


class Unfit(PolityError):
    exit_code = 8


class LedgerError(Unfit):
    pass


class GuardError(Unfit):
    pass


class FoundingRefused(Unfit):
    pass


class NotFounded(Unfit):
    pass


class TwoPolities(Unfit):
    pass


class BadConfiguration(Unfit):
    pass
