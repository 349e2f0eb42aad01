"""Lets a session continue when this node's ledger turns out to be unreadable."""

from collections.abc import Callable

from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.schema import UnreadableLedger
from polity_cli.errors import Unfit


class LedgerReader:
    """A session's access to this node's ledger, which only saves it questions to the voters.

        `ledger` is set    every read so far has succeeded
        `fault` is set     there is a ledger, but its contents are unknown
        neither is set     there is no ledger that this user can write

    Any read may be the first to meet damage. So check `fault` after a read, before you take an empty result
    to mean that there is no cluster, drain or pin.
    """

    def __init__(self, ledger: Ledger | None, fault: Unfit | None = None) -> None:
        self.ledger = ledger
        self.fault = fault

    def read[T](self, function: Callable[[Ledger], T], default: T) -> T:
        """Return `function(ledger)`, or `default` if there is no readable ledger. Raises LedgerError."""
        if self.ledger is None:
            return default
        try:
            return function(self.ledger)
        except UnreadableLedger as error:
            self.ledger, self.fault = None, error
            return default

    def check_readable(self) -> None:
        """Raise the fault, if there is one."""
        if self.fault is not None:
            raise self.fault
