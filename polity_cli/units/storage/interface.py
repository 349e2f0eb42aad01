"""Defines the interface of a kind of storage. Any method may hang, or raise Unfit or OSError."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import NamedTuple

from polity_cli.client.client import Client
from polity_cli.client.session import Session
from polity_cli.system.stop import Stop
from polity_cli.wire.managed_services import ServiceProblem


class Access(NamedTuple):
    """The right of a node to the storage, under the work lock that it has won in `term`."""

    client: Client
    node: str
    term: int
    confirm: Callable[[], None]
    """Asks a quorum now. Raises PolityError, but never Unfit, unless the node still has the lock."""
    over: Stop
    """Is set when the members begin to stop."""


class Condition(NamedTuple):
    """What a check adds to the node's report. Each of the `fields` of `WorkReport` stays until it is set."""

    problems: tuple[ServiceProblem, ...] = ()
    fields: Mapping[str, object] = MappingProxyType({})
    unfit: ServiceProblem | None = None
    """Has the effect of raising Unfit, for a check that also has fields to report."""


class Storage(ABC):
    """The storage of one tie."""

    check_s = 5.0
    """Between two checks."""
    wait_limit_s = 30.0
    """A call that takes longer counts as hanging: a standby is unfit, and a start fails."""
    needs_release = False
    """Whether a stop waits for `release`, and so for any call that hangs."""
    predicts_failures = False
    """Whether `check_standby` finds what has ended a term, so that this counts as no failed start."""
    left_over_risk = "may still refuse writes"
    """What the storage does if the fence stays in force without any tie."""

    # For commands and the inspection

    @abstractmethod
    def admit(self, node: str) -> list[str]:
        """Raise BadInput or Unfit if `add` must refuse the fence on this node. Returns warnings."""

    def problems(self) -> Iterator[ServiceProblem]:
        """Yield what is wrong with the set-up of a standing tie."""
        yield from ()

    def problems_without_fence(self) -> Iterator[ServiceProblem]:
        """Yield what a tie with another fence risks on this storage."""
        yield from ()

    @abstractmethod
    def prove_refusal(self, node: str) -> list[str]:
        """Raise Unfit unless the storage refuses this standby. Changes no data. Returns what was seen."""

    @abstractmethod
    def is_fenced(self) -> bool:
        """Return whether the fence has left something in force. A tie with any fence may ask this."""

    def forget(self) -> None:  # noqa: B027 - it is optional
        """Drop what only a running supervisor keeps true, once this node no longer has the fence."""

    @abstractmethod
    def unfence(self, session: Session) -> None:
        """Undo what `is_fenced` has found, once no node has this fence. The mounts may be in use."""

    # For the supervisor, which makes one call at a time. After any other PolityError it repeats the call.

    @abstractmethod
    def check_standby(self, client: Client) -> Condition:
        """Raise Unfit if this node, which has no member, could not take the storage."""

    @abstractmethod
    def take(self, access: Access, *, is_in_use: bool) -> None:
        """Shut out all other nodes. No member starts before this returns, and Unfit fails the start.

        `is_in_use` says that the members are adopted.
        """

    @abstractmethod
    def check_holder(self, access: Access) -> Condition:
        """Keep the storage. Unfit stops the members, unless they are pinned.

        A failure to inspect the storage must be returned as a flaw, so that a healthy service keeps running.
        A program that has inherited running members calls this without `take`.
        """

    def assist_stop(self, client: Client, silence: Callable[[], None]) -> None:  # noqa: B027
        """Do what the members need in order to stop. This is repeated until they are gone.

        For `silence`, see `Removal.silence`.
        """

    def release(self, client: Client) -> None:  # noqa: B027
        """End this node's use of the storage after any stop. The work lock stays until this returns."""

    def prepare_shutdown(self) -> None:  # noqa: B027
        """Take leave of other nodes. This follows `release` if the machine shuts down."""
