"""Keeps the virtual IPs of a service assigned to their network interfaces, in a separate thread.

The supervisor's thread only sets the time until which the work lock covers the addresses. Two rules keep this
safe, however much this thread is delayed:

- It computes each lifetime from that time, immediately before passing it to the kernel.
- It reads the request and changes addresses only while holding the lock that a removal also takes.
"""

import socket
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from math import floor, inf
from typing import NamedTuple

from polity_cli.services.units.resources.addresses import Address, NetworkInterfaces, NoInterface, remove_all
from polity_cli.system import interfaces
from polity_cli.system.clock import boottime_s
from polity_cli.system.ethernet import Announcer
from polity_cli.system.log import logger
from polity_cli.system.threads import run_in_thread
from polity_cli.system.waker import Waker

RESTART_S = 15.0
"""How long a network restart may take, including link negotiation and a DHCP request."""
_SETTLE_S = 0.1
"""The delay before reacting to a network change.

Changes come in bursts, and `ip address flush` fails if an address keeps coming back.
"""
_ROUNDING_S = 0.5
"""The kernel counts lifetimes in whole seconds, so an address may outlast its deadline by this much.

That is safe: even with a lease of 2 s, the next holder waits 0.6 s beyond the deadline.
"""


class _AddressRequest(NamedTuple):
    until_s: float
    may_add: bool


class _AddressFailure(NamedTuple):
    """Why an address could not be assigned, and the time from which this failure ends the term."""

    error: NoInterface | OSError
    counts_at_s: float


def lifetime_within(cover_s: float) -> int:
    """Return the lifetime for an address that the work lock covers for `cover_s` more seconds.

    A result of 0 means that the address must not be assigned.
    """
    return max(1, floor(cover_s)) if cover_s >= _ROUNDING_S else 0


class AddressKeeper:
    """Assigns, renews and removes virtual IPs.

    It changes nothing before the first request. `keep`, `drop` and `is_kept` never block, and their cost does
    not grow with the number of addresses.
    """

    def __init__(self, addresses: Sequence[Address]) -> None:
        self.on_change: Callable[[], object] = lambda: None
        """Called when `is_set` changes."""
        self._addresses = addresses
        self._request: _AddressRequest | None = None
        self._applied_request: _AddressRequest | None = None
        self._must_remove = False
        self._changing = threading.Lock()
        self._were_all_set = False
        """Whether all addresses have been assigned at some point since their last removal."""
        self._failure: _AddressFailure | None = None
        self._interface_names: dict[Address, str] = {}
        self._switched_off_s: dict[str, float] = {}
        self._announcer = Announcer()
        self._waker: Waker | None = None
        self._thread: Future[None] | None = None

    @property
    def is_kept(self) -> bool:
        """Whether each assigned address has the lifetime requested by the latest call of `keep`."""
        return self._request in (None, self._applied_request)

    @property
    def is_set(self) -> bool:
        """Whether all addresses were assigned at the latest renewal."""
        return not self._addresses or (self._were_all_set and self._failure is None)

    def keep(self, lifetime_s: float, *, may_add: bool) -> None:
        """Set the remaining lifetime of the addresses, even if that shortens it.

        Raises NoInterface or OSError while an address cannot be assigned. The request still remains in
        effect.
        """
        if not self._addresses:
            return
        self._request = _AddressRequest(boottime_s() + lifetime_s, may_add)
        failure = self._failure
        self._wake()
        if failure is not None and boottime_s() >= failure.counts_at_s:
            raise failure.error.with_traceback(None)

    def drop(self) -> None:
        """Have the thread remove the addresses."""
        if self._addresses:
            self._request = None
            self._must_remove = True
            with suppress(OSError):  # the stop calls `remove` too
                self._wake()

    def remove(self) -> None:
        """Remove the addresses now. Errors are ignored, so use `presence` to check the result."""
        self._request = None
        with self._changing:
            self._remove()

    def leave(self) -> None:
        """Make the assigned addresses permanent, and stop renewing them. Raises OSError."""
        self._request = None
        with self._changing:
            network_interfaces = NetworkInterfaces(self._addresses)
            for address in self._addresses:
                for entry in network_interfaces.entries_of(address)[:1]:
                    network_interfaces.set(address, entry.interface, interfaces.FOR_EVER)

    def check_interfaces(self) -> None:
        """Raise NoInterface unless each address has an interface with a link. Raises OSError."""
        network_interfaces = NetworkInterfaces(self._addresses)
        for address in self._addresses:
            network_interfaces.interface_for(address)

    def presence(self) -> str:
        """Return a message about an address that is still assigned, or "" if none is. Raises OSError."""
        network_interfaces = NetworkInterfaces(self._addresses)
        for address in self._addresses:
            if network_interfaces.entries_of(address):
                return f"the address {address} is still assigned"
        return ""

    def _wake(self) -> None:
        """Wake or start the thread. If an earlier thread failed, raise its exception."""
        if self._waker is None:
            self._waker = Waker()
        earlier = self._thread
        if earlier is not None and not earlier.done():
            self._waker.wake()
            return
        self._thread = run_in_thread("polity addresses", partial(self._run, self._waker))
        if earlier is not None:
            earlier.result()

    # The thread

    def _run(self, waker: Waker) -> None:
        while True:
            with closing(interfaces.LinkEvents()) as changes:
                while self._request is not None or self._must_remove:
                    with self._changing:
                        was_set = self.is_set
                        due_s = self._apply_request()
                    if self.is_set != was_set:
                        self.on_change()
                    self._sleep(waker, changes, due_s)
            waker.sleep_until(inf)

    def _sleep(self, waker: Waker, changes: interfaces.LinkEvents, due_s: float) -> None:
        """Sleep until `due_s`, a new request, or a change of the network."""
        while self.is_kept and self._request is not None and not self._must_remove and boottime_s() < due_s:
            waker.sleep_until(due_s, changes.fileno())
            if changes.read():
                due_s = min(due_s, boottime_s() + _SETTLE_S)
        changes.read()
        for name in changes.switched_off.intersection(self._interface_names.values()):
            self._switched_off_s[name] = boottime_s()
        changes.switched_off.clear()

    def _remove(self) -> None:
        self._must_remove = False
        remove_all(self._addresses)
        self._failure = None
        self._were_all_set = False

    def _apply_request(self) -> float:
        """Apply the latest request, and return the time at which to apply it again."""
        if self._must_remove:
            self._remove()
        request = self._request
        if request is None:
            return inf
        network_interfaces = NetworkInterfaces(self._addresses)
        failures = []
        first_expiry_s = inf
        for address in self._addresses:
            lifetime_s = self._lifetime_s()
            if not lifetime_s:
                self._applied_request = request
                return inf
            first_expiry_s = min(first_expiry_s, boottime_s() + lifetime_s)
            if not request.may_add:
                _renew(network_interfaces, address, lifetime_s)
            elif failure := self._assign(network_interfaces, address, lifetime_s):
                failures.append(failure)
        if request.may_add:
            self._record_failures(failures)
        self._applied_request = request
        # If a lifetime was rounded down, one more renewal is needed to reach `until_s`.
        return first_expiry_s - _ROUNDING_S if first_expiry_s < request.until_s else inf

    def _lifetime_s(self) -> int:
        request = self._request
        return 0 if request is None else lifetime_within(request.until_s - boottime_s())

    def _assign(
        self, network_interfaces: NetworkInterfaces, address: Address, lifetime_s: int
    ) -> _AddressFailure | None:
        try:
            interface = network_interfaces.interface_for(address)
            self._interface_names[address] = socket.if_indextoname(interface)
            network_interfaces.set(address, interface, lifetime_s)
        except (NoInterface, OSError) as error:
            _renew(network_interfaces, address, lifetime_s)
            return _AddressFailure(error, boottime_s() + self._wait_limit_s(address))
        # After an error, the next renewal tries again. Neighbours also refresh their caches by themselves.
        with suppress(OSError):
            self._announcer.announce(address.ip, interface)
        return None

    def _wait_limit_s(self, address: Address) -> float:
        """Return how long to wait for an interface: only for a network restart, not an unplugged cable."""
        if not self._were_all_set:
            return 0.0
        name = self._interface_names[address]
        is_restarting = boottime_s() < self._switched_off_s.get(name, -inf) + RESTART_S
        return 0.0 if interfaces.is_unplugged(name) and not is_restarting else RESTART_S

    def _record_failures(self, new_failures: list[_AddressFailure]) -> None:
        earlier = self._failure
        if not new_failures:
            self._failure = None
            self._were_all_set = True
            if earlier is not None:
                logger.info("the network is back, and all virtual IPs are assigned")
            return
        worst = min(new_failures, key=lambda failure: failure.counts_at_s)
        if earlier is None:
            logger.warning("%s", worst.error)
            logger.debug("waiting %.0f s for the network", max(0, worst.counts_at_s - boottime_s()))
            self._failure = worst
        else:
            self._failure = _AddressFailure(worst.error, min(worst.counts_at_s, earlier.counts_at_s))


def _renew(network_interfaces: NetworkInterfaces, address: Address, lifetime_s: int) -> None:
    """Set the lifetime of an address wherever it is already assigned, without adding it anywhere."""
    for entry in network_interfaces.entries_of(address):
        with suppress(OSError):  # its interface has disappeared
            interfaces.assign(entry.address, entry.interface, lifetime_s)
