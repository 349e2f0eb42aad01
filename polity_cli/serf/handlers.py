"""Classifies the event handlers of a Serf agent by whether polity's messages start them."""

from collections.abc import Iterable, Mapping

_UNFILTERED = {"*:": "all events", "user:": "all user events", "query:": "all queries"}
_HOOK = "polity-hook"

FILTER_ADVICE = (
    "give each handler a filter in Serf's event_handlers that lists what it needs, such as "
    "`member-join,member-leave,member-failed,user:NAME,query:NAME=COMMAND`, and restart Serf"
)


def parse_handlers(entries: Iterable[str]) -> dict[str, str]:
    """Convert entries of `event_handlers` to the form in Serf's statistics: commands by "EVENT:NAME"."""
    handlers = {}
    for entry in entries:
        filters, command = entry.split("=", 1) if "=" in entry else ("", entry)
        for event in (filters or "*").split(","):
            handlers[event if ":" in event else f"{event}:"] = command
    return handlers


def has_hook(handlers: Mapping[str, str], namespace: str) -> bool:
    """Return whether a handler is meant for polity's queries."""
    return f"query:{namespace}" in handlers or any(_HOOK in handlers.get(event, "") for event in _UNFILTERED)


def describe_unfiltered(handlers: Mapping[str, str]) -> str:
    """Return a warning about the user's handlers that polity's messages would start, or "".

    It leaves out the commands, which may contain secrets.
    """
    kinds = [kind for event, kind in _UNFILTERED.items() if _HOOK not in handlers.get(event, _HOOK)]
    if not kinds:
        return ""
    return (
        f"this node has an unfiltered Serf event handler for {' and for '.join(kinds)}. polity's own "
        "messages start it whenever they fall back to Serf, for example because port 7374 is blocked, or a "
        "node uses polity without a current `polity agent`"
    )
