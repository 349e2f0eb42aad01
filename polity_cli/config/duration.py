"""Durations in settings and options: a number of seconds, or a text such as `30s`, `5m`, `1h 30m`."""

import re

from polity_cli.errors import BadConfiguration

_SECONDS_IN = {
    1e-3: "ms millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3600: "h hr hrs hour hours",
    86_400: "d day days",
}
_UNITS = {unit: seconds for seconds, units in _SECONDS_IN.items() for unit in units.split()}


def seconds(value: object) -> float:
    """Return a duration in seconds. Raises ValueError."""
    if type(value) in (int, float):
        return value  # type: ignore[return-value]
    if not isinstance(value, str):
        raise ValueError("not a duration")
    text = value.strip().lower()
    try:
        number = float(text)
        if 0 <= number < float("inf") and text[0] != "-":
            return number
    except ValueError:
        pass

    part_of = re.compile(r"(\d+(?:\.\d+)?) *([a-z]+) *")
    total, end = 0.0, 0
    while (part := part_of.match(text, end)) and part[2] in _UNITS:
        total, end = total + float(part[1]) * _UNITS[part[2]], part.end()
    if not text or end < len(text):
        raise ValueError("not a duration")
    return total


def seconds_in(source: str, key: str, value: object, least: float = 0) -> float:
    """Return the duration that a setting has. `source` is where it stands. Raises BadConfiguration."""
    try:
        found = seconds(value)
        if least <= found < 1e9:
            return found
    except ValueError:
        pass
    above = " above 0" if least else ""
    name = key.rpartition(".")[2]  # without the table, which is in the file already
    raise BadConfiguration(
        f"in {source}, {key} must be a number of seconds{above}, not {value!r}",
        hint=f'write {name} = 60, or with a unit: {name} = "5m"',
    )
