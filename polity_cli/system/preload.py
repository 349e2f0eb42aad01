"""Loads the code that a long-running process may need later.

An upgrade may replace the files in between, and modules of two versions do not work together.
"""

from __future__ import annotations

import gc
import os
import threading

_NOT_NEEDED = ("bin", "__main__", "devcluster", "doctor", "edges", "runner", "successor", "caretaker")
_SOON_S = 5.0
_is_done = False


def load_all(*but: str) -> None:
    """Import all that a service or a run may need later, except the packages and modules in `but`.

    A second call does nothing, since it could find the files of another version.
    """
    global _is_done
    if _is_done:
        return
    _is_done = True
    from importlib import import_module

    # `pkgutil` finds modules too, but imports others for that, which take 2 MB.
    root = os.path.dirname(os.path.dirname(__file__))
    unused = tuple(f"polity_cli.{name}." for name in (*_NOT_NEEDED, *but))
    for folder, _, files in os.walk(root):
        package = "polity_cli" + folder.removeprefix(root).replace("/", ".")
        for file in files:
            module = f"{package}.{file.removesuffix('.py')}"
            if file.endswith(".py") and not f"{module}.".startswith(unused):
                import_module(module.removesuffix(".__init__"))
    # A short command leaves its garbage to its end (`cli/main.py`).
    gc.collect()
    gc.freeze()  # code is never garbage
    gc.set_threshold(700)


def load_all_soon(*but: str) -> None:
    """Call `load_all` a few seconds from now, when a service has started, in a thread."""
    timer = threading.Timer(_SOON_S, load_all, but)
    timer.daemon = True
    timer.start()
