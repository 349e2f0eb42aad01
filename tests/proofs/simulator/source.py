"""Replaces the clocks and random numbers of the shipped code, which all come from `system/clock.py`.

    replace_source(monkeypatch, monotonic=lambda: 5.0, uniform=max)

Threads that earlier tests have left keep the real source, so they cannot move a simulated clock or use up
seeded numbers.
"""

import threading
from copy import copy

import pytest

from polity_cli.system import clock

_leftover_threads = set()


@pytest.fixture(autouse=True)
def real_source():
    """Records which threads are not the test's own, and restores the real source before and after it."""
    global _leftover_threads
    _leftover_threads = set(threading.enumerate()) - {threading.current_thread()}
    clock.source = clock.SYSTEM
    yield
    clock.source = clock.SYSTEM


def replace_source(patch, **functions):
    """Replace these methods of the current source until `patch` is undone."""
    patch.setattr(clock, "source", source_with(**functions))


def source_with(**functions):
    """Return a copy of the current source with these methods replaced."""
    source = copy(clock.source)
    for name, function in functions.items():
        setattr(source, name, in_own_threads(function, getattr(clock.SYSTEM, name)))
    return source


def in_own_threads(simulated, real):
    """Return a function that calls `simulated` in this test's threads, and `real` in all others."""

    def call(*arguments, **options):
        function = real if threading.current_thread() in _leftover_threads else simulated
        return function(*arguments, **options)

    return call
