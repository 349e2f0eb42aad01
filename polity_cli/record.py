"""Immutable records, for a hundredth of the time that dataclasses take to import.

`polity-hook` is a new process for each query. Importing `dataclasses` or `typing` and creating a dozen
classes with them would take longer than everything else that the hook does. Even `namedtuple` compiles six
functions for each class. `Record` is used like `typing.NamedTuple`, for type checkers too: it has the fields
in the class body, and `_replace`, order and hash. It needs only modules that msgpack has already imported.

Records are tuples, so records of different classes with equal fields are equal. To tell messages apart, check
their classes.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NamedTuple as Record
else:
    # The C code that namedtuple uses for fields. Some interpreters lack it.
    try:
        from collections import _tuplegetter
    except ImportError:

        def _tuplegetter(index, doc):
            return property(lambda record: record[index], doc=doc)

    class _Fields(tuple):
        """The methods of all records. namedtuple would compile them for every class."""

        __slots__ = ()

        @classmethod
        def _make(cls, values):
            record = tuple.__new__(cls, values)
            if len(record) != len(cls._fields):
                raise TypeError(f"Expected {len(cls._fields)} arguments, got {len(record)}")
            return record

        def _replace(self, /, **changes):
            # From a list: Python resizes a tuple that it makes from an iterator, and so collects up to 2,000
            # free tuples of each size, a megabyte in an agent.
            record = tuple.__new__(self.__class__, [*map(changes.pop, self._fields, self)])
            if changes:
                kind = TypeError if sys.version_info >= (3, 13) else ValueError  # as namedtuple does
                raise kind(f"Got unexpected field names: {list(changes)!r}")
            return record

        def _asdict(self):
            return dict(zip(self._fields, self, strict=True))

        def __repr__(self):
            fields = ", ".join(f"{name}={value!r}" for name, value in zip(self._fields, self, strict=True))
            return f"{self.__class__.__name__}({fields})"

        def __getnewargs__(self):
            return tuple(self)

    _MANY_CALLS = 50

    def _constructor(fields, defaults):
        """Return a `__new__` that compiles a faster one after some calls, or to report wrong arguments.

        Compiling takes as long as a hundred of the slow calls, and most processes make few.
        """
        calls = 0

        def __new__(cls, /, *args, **kwargs):
            nonlocal calls
            calls += 1
            if calls < _MANY_CALLS and len(args) <= len(fields):
                rest, named = fields[len(args) :], cls._field_defaults | kwargs
                if kwargs.keys() <= set(rest) <= named.keys():
                    return tuple.__new__(cls, (*args, *map(named.get, rest)))
            record = next(it for it in cls.__mro__ if "_fields" in vars(it))  # cls may be a subclass
            names = "".join(f", {field}" for field in fields)
            values = "".join(f"{field}, " for field in fields)
            new = eval(f"lambda _cls{names}: _new(_cls, ({values}))", {"_new": tuple.__new__})
            new.__defaults__ = defaults
            new.__name__, new.__qualname__ = "__new__", f"{record.__name__}.__new__"
            record.__new__ = staticmethod(new)
            return new(cls, *args, **kwargs)

        return __new__

    class _RecordType(type):
        def __new__(meta, name, bases, body):
            # From Python 3.14 on a function returns the annotations, unless the module has them as strings.
            annotate = body.pop("__annotate_func__", lambda _: {})
            fields = tuple(body.pop("__annotations__", None) or annotate(1))
            optional = [field for field in fields if field in body]
            if optional != list(fields[len(fields) - len(optional) :]):
                raise TypeError(f"{name}: a field with a default comes before one without")
            defaults = tuple(body.pop(field) for field in optional)
            body |= {field: _tuplegetter(index, field) for index, field in enumerate(fields)}
            body |= {
                "__slots__": (),
                "__new__": _constructor(fields, defaults),
                "__match_args__": fields,
                "_fields": fields,
                "_field_defaults": dict(zip(optional, defaults, strict=True)),
            }
            return type(name, (_Fields,), body)

    Record = type.__new__(_RecordType, "Record", (), {})

make = tuple.__new__
"""`make(Ballot, (1, b"", 0))` creates a record from all of its fields.

It takes a third of the time, as it does not check how many there are.
"""

__all__ = ["Record", "make"]
