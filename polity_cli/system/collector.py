"""Keeps the garbage collector from slowing down the imports of a command."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def collector_paused() -> Iterator[None]:
    """Disable the collector during imports, and enable it again even if they fail.

    Imports create tens of thousands of objects that last as long as the process. They are frozen afterwards,
    or the next collection would scan them all.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
