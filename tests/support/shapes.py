"""Compares the JSON of commands with the tables in `tests/project/docs/json_reference.py`."""

from collections.abc import Iterator

from tests.project.docs.json_reference import COMMANDS, FAILURE, OPERATION, PARTS, Key

# The outcomes of errors.
_EXTRA = {key.name: key for key in FAILURE if key.name != "outcome"}


def mismatches(answer: object) -> list[str]:
    """The differences of an answer from its table: missing or unknown keys, and values of another type."""
    if not isinstance(answer, dict) or "command" not in answer:
        return ["no object with a command"]
    if answer.get("outcome") == "error":
        extra = {"waits_for_jobs": Key("waits_for_jobs", "yes/no")} if answer["command"] == "leave" else {}
        return list(_check({k: v for k, v in answer.items() if k != "command"}, FAILURE, "", extra))
    command = answer["command"]
    if command == "leave" and answer.get("outcome") == "cancelled":
        command = "leave --cancel"
    if command not in COMMANDS:
        return [f"no shape for the command {command!r}"]
    extra = _EXTRA if "error" in answer else {}
    if command == "who" and answer.get("source") == "quorum":
        extra = extra | {key.name: key for key in OPERATION}
    body = {key: value for key, value in answer.items() if key != "command"}
    return list(_check(body, COMMANDS[command], "", extra))


def differences(value: dict[str, object], keys: tuple[Key, ...]) -> list[str]:
    """The differences of an object without a command from its table."""
    return list(_check(value, keys, "", {}))


def _check(value: dict[str, object], keys: tuple[Key, ...], at: str, extra: dict[str, Key]) -> Iterator[str]:
    known = extra | {key.name: key for key in keys}
    for key in keys:
        if key.name not in value:
            yield f"{at}{key.name} is missing"
    for name, found in value.items():
        if name not in known:
            yield f"{at}{name} is not in the table"
        else:
            yield from _check_kind(found, known[name].kind, f"{at}{name}")


def _check_kind(value: object, kind: str, at: str) -> Iterator[str]:
    if kind.endswith("?"):
        if value is not None:
            yield from _check_kind(value, kind[:-1], at)
    elif kind.startswith("["):
        if not isinstance(value, list):
            yield f"{at} is no list: {value!r}"
            return
        for item in value:
            yield from _check_kind(item, kind[1:-1], f"{at}[]")
    elif kind in PARTS:
        if isinstance(value, dict):
            yield from _check(value, PARTS[kind], f"{at}.", {})
        else:
            yield f"{at} is no object: {value!r}"
    elif not _is(value, kind):
        yield f"{at} is no {kind}: {value!r}"


def _is(value: object, kind: str) -> bool:
    whole = isinstance(value, int) and not isinstance(value, bool)
    match kind:
        case "text":
            return isinstance(value, str)
        case "texts by name":
            return isinstance(value, dict) and all(isinstance(text, str) for text in value.values())
        case "count":
            return isinstance(value, int) and whole and value >= 0
        case "number":
            return whole or isinstance(value, float)
        case "yes/no":
            return isinstance(value, bool)
        case _:
            return value in kind.split("|")
