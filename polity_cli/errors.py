"""Every error that polity raises, with its exit code and a hint what to do next.

    PolityError                    1  unexpected
    ├── BadInput                   2  a role name, a quorum rule or an option that cannot be used
    ├── LostElection               3  decided: another node holds the role
    ├── GuardFailed                3  decided: the role has another holder or term than the given one
    ├── SlotTaken                  3  decided: this slot was used already, or a later one
    ├── SlotFailed                 3  decided: the latest slot has no command that succeeded
    ├── TermRefused                3  decided: `polity guard` has seen a higher term
    ├── Busy                       3  another process on this node is doing the same
    ├── RoleUnfilled               4  decided: the role is vacant
    ├── NoQuorum                   5  too few voters answered, and nothing can take effect later
    ├── GuardBusy                  5  another command still runs under `polity guard`
    ├── OutcomeUnknown             6  it may have taken effect, or may still do so
    ├── ElectionAborted          130  the caller gave up; the error says whether it may still take effect
    ├── SerfError                  7  the Serf agent
    │   ├── SerfUnreachable           nothing listens there, or the connection was lost
    │   ├── SerfTimeout               it did not answer in time
    │   ├── SerfAuthError             it requires a token, or another one
    │   ├── SerfProtocolError         its answer is not Serf's RPC
    │   └── SerfRequestError          it refused the request
    ├── NotStarted               126  a command could not be started; 127: not found, 125: no memory
    └── Unfit                      8  this node or the electorate
        ├── LedgerError               damaged, full, not writable, of a newer version, or of another node
        ├── GuardError                the state file of `polity guard`: damaged, not writable, or another file
        ├── FoundingRefused           a node is missing, or another founding is in the way
        ├── NotFounded                there is no polity yet
        ├── TwoPolities               two separate polities meet in one Serf cluster
        └── BadConfiguration          the configuration file or the environment

The errors marked "decided" are answers, and always true. A time-out never raises one of them: it is NoQuorum
or OutcomeUnknown.
"""


class PolityError(Exception):
    """The base of all errors. `hint` says what to do next. Commands end with `exit_code`."""

    exit_code = 1

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint

    def __reduce__(self) -> tuple[object, ...]:
        """Let errors cross process pools. The default calls `__init__` without its keyword arguments."""
        return type(self).__new__, (type(self),), {**vars(self), "args": self.args}


class BadInput(PolityError, ValueError):
    exit_code = 2


class SlotTaken(PolityError):
    """`is_news` is True if the user has to know: the slot is lost, or may be the wrong one."""

    exit_code = 3

    def __init__(self, message: str, *, is_news: bool = False, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.is_news = is_news


class SlotFailed(PolityError):
    exit_code = 3


class LostElection(PolityError):
    """`holder` holds the role in the term `term`. `is_gone`: Serf does not show that node as alive."""

    exit_code = 3

    def __init__(
        self, message: str, *, holder: str, term: int, is_gone: bool = False, hint: str = ""
    ) -> None:
        super().__init__(message, hint=hint)
        self.holder = holder
        self.term = term
        self.is_gone = is_gone


class GuardFailed(PolityError):
    exit_code = 3


class TermRefused(PolityError):
    """The guard was given `term`, but has already seen `highest`."""

    exit_code = 3

    def __init__(self, message: str, *, term: int, highest: int, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.term = term
        self.highest = highest


class Busy(PolityError):
    exit_code = 3


class RoleUnfilled(PolityError):
    exit_code = 4


class NoQuorum(PolityError):
    """`lack` says what is missing for a quorum, whatever it was asked."""

    exit_code = 5

    def __init__(self, message: str, *, lack: str = "", hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.lack = lack or message


class GuardBusy(PolityError):
    exit_code = 5


class OutcomeUnknown(PolityError):
    exit_code = 6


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


class SerfTimeout(SerfError, TimeoutError):
    pass


class SerfAuthError(SerfError):
    pass


class SerfProtocolError(SerfError):
    pass


class SerfRequestError(SerfError):
    """`str(error)` is the agent's own text."""


class NotStarted(PolityError):
    """`exit_code` is the one that env(1) uses for the same reason."""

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
