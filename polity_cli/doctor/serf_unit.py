"""Explains why Serf's systemd unit is not running, using the error in its journal."""

from collections.abc import Iterable

from polity_cli.errors import SerfUnreachable
from polity_cli.system import systemd

SERF_UNIT = "serf.service"
_PROGRESS = ("Starting", "Log data", "Joining", "Caught signal", "Gracefully", "Reloading")
"""The prefixes of progress messages. Serf starts both these and its errors with `==>`."""
_HINTS = {
    "address already in use": "another program is using that port: run `ss -lntup` to find it",
    "cannot assign requested address": (
        "this machine does not have that address: correct `bind` in /etc/serf, or run `polity join` with a "
        "different --address"
    ),
    "encryption key": "the key must be the output of `serf keygen`, the same on all nodes",
    "name conflict": "another node of the cluster has this name: rename this node",
    "Tags config not allowed": "remove `tags` from Serf's files, and set the tags with `serf tags -set`",
    "no such file or directory": "create that file or its directory, then run `systemctl restart serf`",
}
_DEFAULT_HINT = "fix Serf's configuration, then run `systemctl restart serf`"


def serf_failure() -> SerfUnreachable | None:
    """Return why Serf's unit is down; None if the unit runs, or there is no such unit."""
    unit = systemd.find_unit(SERF_UNIT)
    if unit is None or unit.pid or unit.state.startswith("start"):
        return None
    if unit.is_masked:
        return SerfUnreachable(
            "Serf's unit is masked", hint="run `systemctl unmask serf`, and then `systemctl start serf`"
        )
    if error := last_error(systemd.journal(SERF_UNIT)):
        hint = next((hint for words, hint in _HINTS.items() if words in error), _DEFAULT_HINT)
        return SerfUnreachable(f'Serf failed to start: "{error}"', hint=hint)
    if unit.state == systemd.SubState.DEAD:
        return SerfUnreachable(
            "Serf is not running",
            hint="run `systemctl start serf`; on a new node, `polity init` or `polity join ADDRESS`",
        )
    return SerfUnreachable("Serf failed to start", hint="run `journalctl -u serf` as root to see the error")


def last_error(log: Iterable[str]) -> str:
    """Return the error with which Serf last exited, or "" if it has started since."""
    error = ""
    for line in map(str.strip, log):
        text = line.removeprefix("==> ")
        if text.startswith("Serf agent running"):
            error = ""
        elif (text != line and not text.startswith(_PROGRESS)) or "minority in name conflict" in line:
            error = text
        elif error and line.startswith("* "):
            error += line[1:]
    return error
