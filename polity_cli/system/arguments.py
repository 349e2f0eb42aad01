"""Checks the types of library arguments early, so that mistakes do not surface later or in another thread."""

import collections.abc
import os
import reprlib
from annotationlib import Format
from collections.abc import Callable
from decimal import Decimal
from functools import wraps
from inspect import Parameter, isfunction, signature
from numbers import Real
from types import NoneType, UnionType
from typing import Any, get_args, get_origin

from polity_cli.errors import BadType

_KINDS: dict[object, tuple[str, type | UnionType]] = {
    str: ("a string", str),
    bool: ("True or False", Real | NoneType),  # truthiness is accepted, but not the string "false"
    int: ("a whole number", Real),  # the methods validate the values, and some accept 10.0
    float: ("a number", Real | Decimal),
    NoneType: ("None", NoneType),
    os.PathLike: ("a path", os.PathLike),
    collections.abc.Callable: ("a function", collections.abc.Callable),  # type: ignore[dict-item]
    collections.abc.Iterable: ("an iterable", collections.abc.Iterable),
    collections.abc.Mapping: ("a dictionary", collections.abc.Mapping),
}
"""Maps each annotation to its description in error messages and the types that it accepts."""


def checks_types[T](cls: type[T]) -> type[T]:
    """Make a class's constructor and public methods raise BadType for arguments of the wrong type."""
    for name, member in list(vars(cls).items()):
        if isinstance(member, classmethod):
            setattr(cls, name, classmethod(_checked(member.__func__)))
        elif isfunction(member) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, _checked(member))
    return cls


def _checked[T](method: Callable[..., T]) -> Callable[..., T]:
    # A method can name its own class, which is not defined yet.
    parameters = signature(method, annotation_format=Format.FORWARDREF).parameters
    if len(parameters) == 1:
        return method
    positional = [
        parameter for parameter in parameters.values() if parameter.kind is parameter.POSITIONAL_OR_KEYWORD
    ]
    rest = [parameter for parameter in parameters.values() if parameter.kind is parameter.VAR_POSITIONAL]

    @wraps(method)
    def checked(*args: Any, **keywords: Any) -> T:
        for parameter, value in zip(positional + rest * len(args), args, strict=False):
            _check(method, parameter, value)
        for name in keywords.keys() & parameters.keys():
            _check(method, parameters[name], keywords[name])
        return method(*args, **keywords)

    return checked


def _check(method: Callable[..., object], parameter: Parameter, value: object) -> None:
    annotation = parameter.annotation
    members = get_args(annotation) if get_origin(annotation) is UnionType else (annotation,)
    kinds = [get_origin(member) or member for member in members]
    if any(_accepts(kind, value) for kind in kinds):
        return
    wanted = [_KINDS[kind][0] if kind in _KINDS else f"a {kind.__name__}" for kind in kinds]
    call = method.__qualname__.removesuffix(".__init__")
    raise BadType(
        f"{call}(): {parameter.name} must be {' or '.join(wanted)}, "
        f"not {type(value).__name__} ({reprlib.repr(value)})",
        hint="pass the number of seconds, for example 30"
        if float in members
        else f"see `pydoc polity_cli.{call}`",
    )


def _accepts(kind: Any, value: object) -> bool:
    if kind in _KINDS:
        return isinstance(value, _KINDS[kind][1])
    if kind in (Parameter.empty, Any) or not isinstance(kind, type):
        return True
    return isinstance(value, kind) or type(value).__module__ != "builtins"  # it may be a test double
