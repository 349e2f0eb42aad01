"""Parses durations in settings and options: a number of seconds, or a string such as `30s` or `1h 30m`."""

import math
import re
from contextlib import suppress

from polity_cli.core.config.file import setting_error

_SECONDS_IN = {
    1e-3: "ms millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3600: "h hr hrs hour hours",
    86_400: "d day days",
}
_UNITS = {unit: seconds for seconds, units in _SECONDS_IN.items() for unit in units.split()}
_PART = r"(\d+(?:\.\d+)?) *([a-z]+) *"

DEFAULT_LEASE_S = 51
"""The lease that results from the default `Bounds` of a lock or a job (`roles/run/spec.py`)."""
TAKE_OVER_TIMEOUT_S = 30.0
"""An election that takes over spends up to half of this confirming that the holder is gone."""
DEFAULT_TIMEOUT_S = 15.0
"""The time limit of an operation: enough for several rounds of an election by hooks on a busy cluster."""


def seconds(value: object) -> float:
    """Return a duration in seconds. Raises ValueError."""
    if type(value) is int or type(value) is float:  # not isinstance, which would accept a bool
        return value
    if not isinstance(value, str):
        raise ValueError("not a duration")
    text = value.strip().lower()
    with suppress(ValueError):
        number = float(text)
        if math.isfinite(number) and not text.startswith("-"):
            return number
    parts = re.findall(_PART, text) if re.fullmatch(f"(?:{_PART})+", text) else []
    if not parts or any(unit not in _UNITS for _, unit in parts):
        raise ValueError("not a duration")
    return sum(float(count) * _UNITS[unit] for count, unit in parts)


def duration_setting(source: str, key: str, value: object, minimum: float = 0) -> float:
    """Return a setting's duration in seconds. `source` is its file or variable. Raises BadConfiguration."""
    with suppress(ValueError):
        duration_s = seconds(value)
        if minimum <= duration_s < 1e9:
            return duration_s
    above = " above 0" if minimum else ""
    name = key.rpartition(".")[2]  # the file already has the header of the table
    message = f"{key} must be a number of seconds{above}, not {value!r}"
    raise setting_error(source, key, message, f'write {name} = 60, or with a unit: {name} = "5m"')
