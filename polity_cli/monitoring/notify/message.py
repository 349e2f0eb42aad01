"""Formats incidents as the text of a notification.

Names and reasons come from users, so they are escaped: they can neither start a new line nor mention anyone
in a chat.
"""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from enum import StrEnum
from html import escape
from time import gmtime, strftime
from typing import NamedTuple

from polity_cli.core.config.notify import DEFAULT_RUNBOOK, NotifySettings
from polity_cli.monitoring.notify.journal import DeliveryStage, Incident, IncidentKind
from polity_cli.monitoring.status.work import Level, describe_down_nodes
from polity_cli.system.manual import manual_page

_FULL_BYTES = 3500
"""The size limit for entries. With the footer, the message fits ntfy's limit of 4,096 bytes for text."""
_MEDIUM_BYTES = 1700
"""Keeps the message within Discord's limit of 2,000 characters."""
SHORT_BYTES = 700
"""Keeps the message within Pushover's limit of 1,024 characters."""
_LINE_BYTES = 700
_SUBJECT_BYTES = 150
_DOWN_NODES_BYTES = 80


class _Label(StrEnum):
    """The label in front of an entry, in order of decreasing urgency."""

    FAIL = "FAIL"
    WARN = "WARN"
    MOVED = "MOVED"
    OVER = "OVER"
    """A problem has ended, but this is not an all-clear: it was never reported, or it has recurred."""
    OK = "OK"


_LEVELS = {
    _Label.FAIL: "error",
    _Label.WARN: "warning",
    _Label.MOVED: "info",
    _Label.OVER: "info",
    _Label.OK: "ok",
}
"""Maps the label of a message's first entry to the level of the message."""


class _MessageEntry(NamedTuple):
    label: _Label
    incident: Incident


class Message(NamedTuple):
    """A notification. `subject` is a single line, and `text` can be understood without it."""

    subject: str
    text: str
    level: str


def compose_versions(
    batch: Sequence[Incident],
    still_open: Collection[Incident],
    settings: NotifySettings,
    node: str,
    down_nodes: Sequence[str] = (),
) -> list[Message]:
    """Return the full message followed by progressively shorter versions, down to just the subject."""
    sizes = _FULL_BYTES, _MEDIUM_BYTES, SHORT_BYTES
    versions = [compose(batch, still_open, settings, node, size, down_nodes) for size in sizes]
    full = versions[0]
    versions.append(full._replace(text=full.subject))
    return list(dict.fromkeys(versions))


def compose(
    batch: Sequence[Incident],
    still_open: Collection[Incident],
    settings: NotifySettings,
    node: str,
    max_bytes: int = _FULL_BYTES,
    down_nodes: Sequence[str] = (),
) -> Message:
    """Return one message for a batch of incidents. Entries beyond `max_bytes` are only counted."""
    open_subjects = {incident.subject for incident in still_open}
    entries = _entries(batch, open_subjects)
    texts = _texts_that_fit(entries, settings, max_bytes)
    if rest := entries[len(texts) :]:
        texts.append(_summary(rest))
    footer = f"Sent by {_single_line(node, _SUBJECT_BYTES)}."
    if open_subjects:
        footer += f" Open problems: {len(open_subjects)}."
    subject = _single_line(_entry_lines(entries[0], settings)[0], _SUBJECT_BYTES)
    if len(entries) > 1:
        subject += f" (and {len(entries) - 1} more)"
    if down_nodes:
        clause = _single_line(describe_down_nodes(down_nodes), _DOWN_NODES_BYTES)
        if clause.lower() not in subject.lower():  # the all-clear after a lost quorum quotes the headline
            subject += f"; {clause}"
        footer += f" {clause[0].upper()}{clause[1:]}."
    return Message(subject, "\n".join([*texts, footer]), _LEVELS[entries[0].label])


def sample_message(settings: NotifySettings, node: str) -> Message:
    """Return the message that `polity notify test` sends."""
    text = _single_line(f"[{settings.name}] TEST {node} can send notifications", _SUBJECT_BYTES)
    return Message(text, text, "info")


def _entries(batch: Sequence[Incident], open_subjects: Collection[str]) -> list[_MessageEntry]:
    """Return the entries of a message, most urgent first and without duplicates.

    Duplicates occur if both sides of a partition opened an incident, or if a problem came and went twice.
    """
    latest: dict[tuple[_Label, str], _MessageEntry] = {}
    for incident in sorted(batch, key=lambda incident: incident.began_at):
        label = _label(incident, open_subjects)
        name = incident.id if label is _Label.MOVED else incident.subject
        latest[label, name] = _MessageEntry(label, incident)
    urgency = list(_Label)
    return sorted(latest.values(), key=lambda entry: urgency.index(entry.label))


def _label(incident: Incident, open_subjects: Collection[str]) -> _Label:
    if incident.kind == IncidentKind.TAKE_OVER:
        return _Label.MOVED
    if not incident.ended_at:
        return _Label.FAIL if incident.level == Level.ERROR else _Label.WARN
    if incident.told == DeliveryStage.NOTHING or incident.subject in open_subjects:
        return _Label.OVER
    return _Label.OK


def _texts_that_fit(entries: Sequence[_MessageEntry], settings: NotifySettings, max_bytes: int) -> list[str]:
    """Return the texts of as many entries as fit. The first is truncated if it is too long by itself."""
    texts = [_truncate(_entry_text(entries[0], settings), max_bytes)]
    for entry in entries[1:]:
        text = _entry_text(entry, settings)
        if len("\n".join([*texts, text]).encode()) > max_bytes:
            break
        texts.append(text)
    return texts


def _summary(entries: Sequence[_MessageEntry]) -> str:
    counts = Counter(entry.label for entry in entries)
    summary = ", ".join(f"{count} {label}" for label, count in counts.items())
    return f"And {summary}: `polity status --all` lists the problems."


def _entry_text(entry: _MessageEntry, settings: NotifySettings) -> str:
    return "\n    ".join(_single_line(line, _LINE_BYTES) for line in _entry_lines(entry, settings) if line)


def _entry_lines(entry: _MessageEntry, settings: NotifySettings) -> list[str]:
    """Return the lines of an entry. Some may be empty."""
    label, incident = entry
    head = f"[{settings.name}] {label}"
    began = _format_time(incident.began_at)
    page = (
        manual_page("operations/troubleshooting.md")
        if settings.runbook == DEFAULT_RUNBOOK
        else settings.runbook
    )
    runbook = f"Runbook: {page}#{incident.kind}"
    if incident.kind == IncidentKind.OUTAGE:  # no voter saw when the outage began
        return [f"{head} {incident.text}", incident.hint, f"Until {began}. {runbook}"]
    if label is _Label.MOVED:
        return [f"{head} {incident.text}", incident.hint, f"At {began}. {runbook}"]
    if label in (_Label.FAIL, _Label.WARN):
        return [f"{head} {incident.text}", incident.hint, f"Since {began}. {runbook}"]
    span = f"From {began} to {_format_time(incident.ended_at)}. {runbook}"
    if label is _Label.OVER:
        follow_up = f"After that: {incident.outcome}" if incident.outcome else ""
        return [f"{head} {incident.text}", follow_up, span]
    if incident.outcome:
        return [f"{head} {incident.outcome}", f"The problem was: {incident.text}", span]
    return [f"{head} resolved: {incident.text}", span]


def _format_time(at: int) -> str:
    return strftime("%Y-%m-%d %H:%M:%S UTC", gmtime(at))


def _single_line(text: str, max_bytes: int) -> str:
    """Convert text to a single line of limited length, escaping unprintable characters."""
    printable = "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)
    return _truncate(printable, max_bytes)


def _truncate(text: str, max_bytes: int) -> str:
    data = text.encode()
    if len(data) <= max_bytes:
        return text
    return data[:max_bytes].decode(errors="ignore") + "..."


def for_chat(text: str) -> str:
    """Escape mentions and links for chat services.

    Slack's <!channel> is HTML-escaped. Mattermost's @channel and [label](link) are broken with a zero-width
    space. Mattermost sees no mention within a word, so a unit name such as wg-quick@wg0 can still be copied.
    Discord may see its two mentions of a whole channel there.
    """
    mention_or_link = r"(?<![A-Za-z0-9])@(?!\d)|@(?=(?:everyone|here)\b)|\](?=\()"
    return re.sub(mention_or_link, "\\g<0>\u200b", escape(text, quote=False))
