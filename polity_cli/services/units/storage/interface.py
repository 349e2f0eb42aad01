"""Defines the interface of a kind of storage. Any method may hang, or raise Unfit or OSError."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.wire.managed_services import ServiceProblem
from polity_cli.system.stop import Stop


class Access(NamedTuple):
    """A node's right to use the storage, under the work lock that it acquired in `term`."""

    client: Client
    node: str
    term: int
    confirm: Callable[[], None]
    """Confirms with a quorum that the node still has the lock, or raises a PolityError other than Unfit."""
    over: Stop
    """Set when the resources begin to stop."""


class Condition(NamedTuple):
    """What a check adds to the node's report.

    Each `WorkReport` field keeps its value until it is set again.
    """

    problems: tuple[ServiceProblem, ...] = ()
    fields: Mapping[str, object] = frozendict()
    unfit: ServiceProblem | None = None
    """Has the effect of raising Unfit, for a check that also has fields to report."""


class Storage(ABC):
    """The storage of one managed service."""

    check_s = 5.0
    """The interval between checks."""
    wait_limit_s = 30.0
    """A call that takes longer counts as hung. A standby then becomes ineligible, and a start fails."""
    needs_release = False
    """Whether a stop waits for `release`, and so for any call that hangs."""
    predicts_failures = False
    """Whether `check_standby` also detects the faults that end a term. If so, they are not failed starts."""
    left_over_risk = "may still refuse writes"
    """Describes the risk if the fence remains active after the last service is removed."""

    # For commands and the inspection

    @abstractmethod
    def admit(self, node: str) -> list[str]:
        """Raise BadInput or Unfit if `add` must refuse the fence on this node. Returns warnings."""

    def problems(self) -> Iterator[ServiceProblem]:
        """Yield the problems with the storage setup of an existing service."""
        yield from ()

    def problems_without_fence(self) -> Iterator[ServiceProblem]:
        """Yield the risks of using this storage with a fence other than `disk`."""
        yield from ()

    @abstractmethod
    def prove_refusal(self, node: str) -> list[str]:
        """Raise Unfit unless the storage rejects this standby. Return the findings. No data is changed."""

    @abstractmethod
    def is_fenced(self) -> bool:
        """Return whether the storage is still fenced. This may be called whichever fence the service uses."""

    def forget(self) -> None:  # noqa: B027 - it is optional
        """Discard state that only a running supervisor keeps valid, once this node stops using the fence."""

    @abstractmethod
    def unfence(self, session: Session) -> None:
        """Undo what `is_fenced` has found, once no node has this fence. The mounts may be in use."""

    # For the supervisor, which makes one call at a time, and retries after any PolityError other than Unfit.

    @abstractmethod
    def check_standby(self, client: Client) -> Condition:
        """Raise Unfit if this node, on which no resource is active, could not acquire the storage."""

    @abstractmethod
    def take(self, access: Access, *, is_in_use: bool) -> None:
        """Fence off all other nodes. No resource starts before this returns, and Unfit fails the start.

        `is_in_use` is set if running resources are being adopted.
        """

    @abstractmethod
    def check_holder(self, access: Access) -> Condition:
        """Check and maintain exclusive access. Raising Unfit stops the resources, unless they are pinned.

        A failure to inspect the storage must be returned as a problem, so that a healthy service keeps
        running. A supervisor that has inherited running resources calls this without `take`.
        """

    def assist_stop(self, client: Client, silence: Callable[[], None]) -> None:  # noqa: B027
        """Do what the resources need in order to stop. This is repeated until they are gone.

        For `silence`, see `Removal.silence`.
        """

    def release(self, client: Client) -> None:  # noqa: B027
        """End this node's use of the storage after any stop. The work lock stays until this returns."""

    def prepare_shutdown(self) -> None:  # noqa: B027
        """Disconnect from the other nodes. This follows `release` if the machine is shutting down."""
