"""How a voter's process ends within a message, in `SimNet`: its transaction never gets to the end."""

from enum import Enum


class Point(Enum):
    """Where in the handling of a message a voter's process ends."""

    BEFORE_SAVE = "between receiving and saving"
    BEFORE_REPLY = "between saving and replying"


class Crash(Exception):
    """The voter's process ended in the middle of a transaction."""


def crashing(ledger):
    """Wrap a ledger so that its process ends just before a transaction is saved."""
    return _CrashingLedger(ledger)


class _CrashingLedger:
    def __init__(self, ledger):
        self._ledger = ledger

    def __getattr__(self, name):
        return getattr(self._ledger, name)

    def transaction(self, role):
        return _CrashingTransaction(self._ledger.transaction(role))

    def change_registers(self, *_):
        raise Crash


class _CrashingTransaction:
    """A transaction that is rolled back in place of being saved."""

    def __init__(self, transaction):
        self._transaction = transaction

    def __getattr__(self, name):
        return getattr(self._transaction, name)

    def __enter__(self):
        self._transaction.__enter__()
        return self

    def __exit__(self, *error):
        self._transaction.__exit__(*error)

    def save(self, *_):
        raise Crash

    save_page = enter = save
