"""Injects a bug into one line of a function, where replacing the whole function would be too coarse."""

from inspect import getsource, unwrap
from textwrap import dedent
from types import CodeType


def edit(function, old, new, assign=setattr):
    """Replace `old` in the function's source, also for the modules that have already imported it.

    To have the change undone after a test, pass `monkeypatch.setattr` as `assign`.
    """
    function = unwrap(function)
    source = dedent(getsource(function))
    if source.count(old) != 1:  # not an AssertionError, which would count as a caught bug
        raise LookupError(f"{function.__qualname__} does not contain {old!r} exactly once")
    module = compile(source.replace(old, new), f"<edited {function.__qualname__}>", "exec")
    codes = {code.co_name: code for code in module.co_consts if isinstance(code, CodeType)}
    assign(function, "__code__", codes[function.__name__])
