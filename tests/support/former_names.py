"""The names and signatures that the library of an earlier version documented."""

import inspect
import json
from importlib import import_module
from pathlib import Path

LIBRARY = json.loads((Path(__file__).parents[1] / "data" / "library.json").read_text(encoding="utf-8"))


def check_parameters(function, former):
    """Check that a function can still be called in every way that its former parameters allowed.

    `former` is written like a signature without annotations; parameters that end in "=" are optional.
    """
    now = {name: p for name, p in inspect.signature(function).parameters.items() if name != "self"}
    positional = former.partition("*")[0].replace("=", "").split()
    assert [name for name, p in now.items() if p.kind is not p.VAR_POSITIONAL][
        : len(positional)
    ] == positional
    names = [name for name in former.split() if name != "*"]
    assert {name.strip("*=") for name in names} <= set(now)
    required = {name for name, p in now.items() if p.default is p.empty}
    assert required <= {name.strip("*") for name in names}


def check_name(module, name):
    """Check that a documented name can be imported and called as before."""
    value = import_module(module)
    for part in name.split("."):
        value = getattr(value, part)
    known = LIBRARY[module][name]
    if isinstance(known, int):
        assert value == known
    elif inspect.isclass(value) and hasattr(value, "_fields"):
        fields = known.replace("=", "").split()
        assert list(value._fields[: len(fields)]) == fields
    elif known is not None:
        check_parameters(value, known)
