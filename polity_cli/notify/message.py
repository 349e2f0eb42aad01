"""The text of a message. Users choose names and reasons, so no such text can start a line or a mention."""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from html import escape
from time import gmtime, strftime
from typing import NamedTuple

from polity_cli.config.notify import NotifySettings
from polity_cli.notify.journal import OUTAGE, TAKE_OVER, Incident
from polity_cli.status.work import Level

_LEVELS = {"FAIL": "error", "WARN": "warning", "MOVED": "info", "OVER": "info", "OK": "ok"}
"""The labels of entries, the most urgent first, and the level of a message that starts with each."""
_FULL_BYTES = 3500
"""The room for entries. With the last lines, ntfy still takes the message as text: up to 4,096 bytes."""
_MEDIUM_BYTES = 1700
"""Fits the 2,000 characters of Discord."""
SHORT_BYTES = 700
"""Fits the 1,024 characters of Pushover."""
_LINE_BYTES = 700
_SUBJECT_BYTES = 150


class Message(NamedTuple):
    """`subject` is one line. `text` is complete without it."""

    subject: str
    text: str
    level: str


def compose_versions(
    batch: Sequence[Incident], still_open: Collection[Incident], settings: NotifySettings, node: str
) -> list[Message]:
    """Return the message, and then ever shorter versions of it, down to its subject alone."""
    sizes = _FULL_BYTES, _MEDIUM_BYTES, SHORT_BYTES
    versions = [compose(batch, still_open, settings, node, size) for size in sizes]
    full = versions[0]
    versions.append(full._replace(text=full.subject))
    return list(dict.fromkeys(versions))


def compose(
    batch: Sequence[Incident],
    still_open: Collection[Incident],
    settings: NotifySettings,
    node: str,
    most_bytes: int = _FULL_BYTES,
) -> Message:
    """Return one message for all that has not been told yet. Entries beyond `most_bytes` are only counted."""
    subjects = {it.subject for it in still_open}
    # Both sides of a partition may have begun an incident, and a problem may have come and gone twice.
    unique = {
        (_label(it, subjects), it.id if it.kind == TAKE_OVER else it.subject): it
        for it in sorted(batch, key=lambda it: it.began_at)
    }
    entries = [(label, it) for wanted in _LEVELS for (label, _), it in unique.items() if label == wanted]
    blocks = [_lines(label, it, settings) for label, it in entries]
    shown: list[str] = []
    for block in blocks:
        text = "\n    ".join(_line(line, _LINE_BYTES) for line in block if line)
        if not shown:
            text = _cut(text, most_bytes)
        elif len("\n".join([*shown, text]).encode()) > most_bytes:
            rest = Counter(label for label, _ in entries[len(shown) :])
            counts = ", ".join(f"{count} {label}" for label, count in rest.items())
            shown.append(f"And {counts}: `polity status --all` lists the problems.")
            break
        shown.append(text)
    count = f" Open problems: {len(subjects)}." if subjects else ""
    footer = f"Sent by {_line(node, _SUBJECT_BYTES)}.{count}"
    more = f" (and {len(entries) - 1} more)" if entries[1:] else ""
    subject = _line(blocks[0][0], _SUBJECT_BYTES) + more
    return Message(subject, "\n".join([*shown, footer]), _LEVELS[entries[0][0]])


def trial(settings: NotifySettings, node: str) -> Message:
    """The message of `polity notify test`."""
    text = _line(f"[{settings.name}] TEST {node} can send notifications", _SUBJECT_BYTES)
    return Message(text, text, "info")


def _label(incident: Incident, open_subjects: Collection[str]) -> str:
    if incident.kind == TAKE_OVER:
        return "MOVED"
    if not incident.ended_at:
        return "FAIL" if incident.level == Level.ERROR else "WARN"
    return "OK" if incident.told and incident.subject not in open_subjects else "OVER"


def _lines(label: str, incident: Incident, settings: NotifySettings) -> list[str]:
    head, began = f"[{settings.name}] {label}", _time(incident.began_at)
    runbook = f"Runbook: {settings.runbook}#{incident.kind}"
    if incident.kind == OUTAGE:  # no voter has seen it begin
        return [f"{head} {incident.text}", incident.hint, f"Until {began}. {runbook}"]
    if label not in ("OK", "OVER"):
        when = "At" if label == "MOVED" else "Since"
        return [f"{head} {incident.text}", incident.hint, f"{when} {began}. {runbook}"]
    span = f"From {began} to {_time(incident.ended_at)}. {runbook}"
    if label == "OVER":
        return [f"{head} {incident.text}", incident.outcome and f"After that: {incident.outcome}", span]
    if incident.outcome:
        return [f"{head} {incident.outcome}", f"The problem was: {incident.text}", span]
    return [f"{head} this has ended: {incident.text}", span]


def _time(at: int) -> str:
    return strftime("%Y-%m-%d %H:%M:%S UTC", gmtime(at))


def _line(text: str, most_bytes: int) -> str:
    printable = "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)
    return _cut(printable, most_bytes)


def _cut(text: str, most_bytes: int) -> str:
    data = text.encode()
    if len(data) <= most_bytes:
        return text
    return data[:most_bytes].decode(errors="ignore") + "..."


def for_chat(text: str) -> str:
    """Defuse Slack's <!channel>, and with a zero-width space Mattermost's @channel and [label](link).

    A user's name starts with a letter, so the unit postgresql@15-main can still be copied.
    """
    return re.sub(r"@(?!\d)|\](?=\()", "\\g<0>\u200b", escape(text, quote=False))
