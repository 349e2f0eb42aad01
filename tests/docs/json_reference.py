"""The keys of every JSON answer: the source of docs/json.md, and of the check of answers in tests.

A kind is `text`, `count` (a whole number from 0), `number`, `yes/no`, `texts by name`,
words separated by `|` (one of them),
the name of a shape, or any of these with `?` (or null) or in brackets (a list of them).

    python -m tests.docs.json_reference > docs/json.md
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from polity_cli.cli.options import EXIT_CODES
from tests.docs.cli_reference import fill


class Key(NamedTuple):
    """A key of an answer. Scripts may rely on `fixed` ones; others may still change."""

    name: str
    kind: str
    meaning: str
    fixed: bool = True


def _more(name: str, kind: str, meaning: str) -> Key:
    return Key(name, kind, meaning, fixed=False)


OPERATION = (
    Key("votes", "votes", "the votes behind the outcome"),
    Key("round_trips", "count", "rounds of messages to all voters"),
    Key("seconds", "number", "from start to answer"),
    _more("silent", "[text]", "nodes whose voters did not answer the last query"),
    _more("may_take_effect", "yes/no", "the outcome is `unknown`"),
)
_SECONDS = _more("seconds", "number", "from start to answer")
_HINT = _more("hint", "text", "what to improve, and how")

_WAITING = _more("waiting", "[text]?", "the nodes that stand by, the next one first")

_SETUP = (
    Key(
        "outcome", "ready|waiting|not_started|dry_run", "`waiting`: the node works, and more voters must join"
    ),
    Key("node", "text", "the node's name"),
    Key("address", "text", "the node's address and port"),
    Key("files", "[text]", "the files that changed"),
    _more("commands", "[text]", "the calls of `systemctl`"),
    _more("by_hand", "[text]", "what you must start"),
    _HINT,
)

_ROLE_NAME = Key("role", "text", "the role's name")
_HOLDER = Key(
    "holder",
    "text?",
    "the holder's node; null if the role is vacant or, with `no_quorum` and `unknown`, if it is not known",
)
_TERM = "the fencing token, which grows with each change and may skip numbers; null if unknown"
_SOURCE = Key("source", "quorum|ledger", "`ledger`: this node's ledger, maybe out of date")
_HOLDER_STATUS = _more(
    "holder_status",
    "text?",
    "alive, leaving, left or failed in Serf; null if Serf was not asked",
)

_CONTACT = (
    Key("address", "text?", "the holder's IP address in Serf"),
    Key("tags", "texts by name", "the holder's tags in Serf, except that of its agent's port"),
)

_SEATS = Key(
    "seats",
    "[seat]?",
    "null without --max; else the seats that `elect` has got or `resign` has given back, and all seats for "
    "`who`. The other keys then describe one seat",
)

_SINCE = Key("since", "text?", "when the holder last changed, by the voters' clocks")

_ROLE = (
    _ROLE_NAME,
    _HOLDER,
    Key("term", "count", _TERM),
    _SOURCE,
)

_SLOT = (
    Key("slot", "text", "the time or ID"),
    Key("attempt", "count", "1, or more after `--retries` or `--rerun`"),
    Key(
        "fate",
        "running|ended|cut_off|missed|unknown",
        "`cut_off`: the role was lost, polity was killed, or the lease is over; `unknown`: the slot "
        "was used, and the voters no longer know how the command ended",
    ),
    Key("node", "text?", "where the command started; null for a missed slot, like the following keys"),
    Key("term", "count?", _TERM),
    Key("begun", "text?", "when the command started, by the voters' clocks"),
    Key("ended", "text?", "when the command ended, or a run took the role over; null until then"),
    Key("exit_code", "count?", "the command's exit code; null unless `fate` is `ended`"),
    Key(
        "reason",
        "text",
        "why the command was cut off, or which other line used a missed slot",
    ),
)
_ELECTORATE = (
    Key("polity", "text", "the polity's id"),
    Key("epoch", "count", "the number of the electorate"),
    Key("quorum", "count", "votes in a quorum"),
    Key("population", "count", "all voters"),
    Key("may_fail", "count", "how many of the answering voters may still fail"),
    Key("voters", "[voter]", "the voters, and other nodes that answer as one"),
    _more("may_fail_at_most", "count", "how many voters may fail while all others answer"),
    _more("has_quorum", "yes/no", "a quorum answers"),
    _more(
        "is_changing",
        "yes/no",
        "decisions need the old and the new voters now",
    ),
    _more("rule", "text", "the quorum rule in words"),
    _HINT,
)

_WORK = Key("work", "work?", "null without a quorum")
_NODES = _more("nodes", "[member]", "all nodes")

PARTS: dict[str, tuple[Key, ...]] = {
    "work": (
        Key("level", "ok|warning|error", "of the worst problem"),
        _more("headline", "text", "for people"),
        Key("problems", "[problem]", "errors first"),
        Key("services", "[service]", "by name"),
        Key("jobs", "[job]", "by name"),
        _more("held", "[service]", "other roles with a holder"),
        _more("vacant", "[text]", "the remaining roles"),
    ),
    "problem": (
        Key("level", "warning|error", "`error`: work is not being done"),
        Key(
            "kind", "text", "a state below, `no_standby`, `vacant_seat`, `unfit`, `holder_gone` or `no_spare`"
        ),
        Key("role", "text?", "null for the cluster"),
        _more("text", "text", "the cause"),
        _more("hint", "text", "what helps"),
    ),
    "service": (
        _ROLE_NAME,
        Key("state", "running|starting|finished|down|idle|crashing|held", "`held`: no service"),
        Key("holders", "[text]", "one for each held seat"),
        _more("seats", "count", "`--max`"),
        _SINCE,
        Key("standbys", "[text]?", "the next one first"),
        _more("unfit", "texts by name", "why `only_if` fails, by node"),
    ),
    "job": (
        _ROLE_NAME,
        Key(
            "state", "done|running|unknown|failed|cut_off|missed|overrun", "`overrun`: runs at its next time"
        ),
        _more("line", "text?", "its cron line"),
        _more("zone", "text?", "its time zone"),
        Key("last", "slot?", "its latest run"),
        Key("next", "text?", "its next slot"),
    ),
    "member": (
        _more("node", "text", "its name"),
        _more("status", "text", "in Serf"),
        _more("is_voter", "yes/no", "it is enrolled"),
    ),
    "votes": (
        Key("yes", "count", "voters that agreed"),
        Key("no", "count", "voters that named another holder"),
        Key("required", "count", "votes in a quorum; 0 if the electorate is unknown"),
        Key("population", "count", "all voters; 0 if the electorate is unknown"),
    ),
    "role": (*_ROLE, _HOLDER_STATUS),
    "seat": (Key("seat", "count", "the seat's number, from 1"), *_ROLE[:3]),
    "given up": _ROLE,
    "tenure": (
        Key("term", "count", _TERM),
        _HOLDER,
        Key("seen", "text", "start of the tenure by the voters' clocks"),
        Key("reason", "text", "why the holder changed"),
        Key("slot", "text?", "the slot of this tenure"),
        _more("transferred", "yes/no", "the role passed from node to node without a vacancy"),
        _more("taken_over", "yes/no", "polity did that, because the holder was gone"),
    ),
    "slot": _SLOT,
    "role's slot": (_ROLE_NAME, *_SLOT),
    "held role": (
        *_ROLE[:3],
        _HOLDER_STATUS,
        _SINCE,
        Key("reason", "text", "why this tenure began"),
        _WAITING,
        _more("idle", "lease_over|no_run?", "why [no run works](status.md#problems) on the holder"),
        _more("recall", "text?", "the command that frees the role from a gone or idle holder"),
    ),
    "change": (
        *_ROLE[:3],
        Key(
            "previous_holder",
            "text?",
            "the node that held the role before, if known",
        ),
        Key("at", "text", "time of the change, by the voters' clocks"),
        Key("reason", "text", "why the holder changed"),
        _more("transferred", "yes/no", "the role passed from node to node without a vacancy"),
    ),
    "enrolled": (
        Key("node", "text", "the node's name"),
        Key("voter", "text", "the voter's id"),
    ),
    "electorate": _ELECTORATE,
    "voter": (
        Key("node", "text", "the node's name"),
        Key("voter", "text", "the voter's id"),
        Key("status", "text", "alive, leaving, left, failed or unknown in Serf"),
        Key("enrolled", "yes/no", "false if the node answers as a voter but is not in the electorate"),
        _more("answers", "yes/no", "its voter answered just now"),
        _more("joins", "yes/no", "the current change adds the voter"),
        _more("leaves", "yes/no", "the current change removes the voter"),
        _more("set_back", "yes/no", "its ledger was rolled back; the voter then counts as silent"),
    ),
    "size": (
        Key("population", "count", "all voters"),
        Key("quorum", "count", "votes in a quorum"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("answer", "count", "how many voters answered just now"),
    ),
    "remembered": (
        _ROLE_NAME,
        _HOLDER,
        Key("term", "count", "the term in the ledger now"),
        Key("old_term", "count?", "the term before the rescue, 0 if the ledger had none; null with --show"),
        Key(
            "known",
            "confirmed|accepted|promised",
            "`confirmed`: decided; `accepted`: perhaps decided; `promised`: only the name is known",
        ),
        _more("accepted", "text", "the ballot of the newest accepted tenure: round, proposer, `/fast`"),
        _more("promised", "text", "the highest ballot promised"),
    ),
    "finding": (
        Key("check", "text", "what was checked"),
        Key("level", "ok|warn|FAIL", "only FAIL makes the node unfit"),
        Key("text", "text", "what was found"),
        Key("advice", "text", "what to do"),
    ),
}

_CHANGE = (
    Key("outcome", "changed|unchanged|planned", "`planned` with --dry-run"),
    Key("polity", "text", "the polity's id"),
    Key("epoch", "count", "the number of the electorate"),
    Key("before", "size", "the electorate before the change"),
    Key("after", "size", "the electorate after the change"),
    Key("enrols", "[text]", "nodes that become voters"),
    Key("strikes", "[text]", "nodes that stop being voters"),
    Key("carried", "[text]", "roles carried over to the new voters"),
    _more("rule", "text", "the quorum rule in words"),
    _SECONDS,
)
CHANGES = tuple(f"voters {word}" for word in ("add", "remove", "replace", "rule", "sync"))
COMMANDS: dict[str, tuple[Key, ...]] = {
    "status": (
        Key("outcome", "told|no_quorum|error", "`told`: a quorum has answered"),
        _WORK,
        _NODES,
        _more("node", "text?", "this node"),
        _more("asked", "text", "when"),
        _more("electorate", "electorate?", "as of `voters`"),
    ),
    "elect": (
        _ROLE_NAME,
        Key("outcome", "won|held|lost|no_quorum|unknown", "`held`: this node already held the role"),
        _HOLDER,
        Key("term", "count?", _TERM),
        Key("candidate", "text", "this node's name"),
        _SEATS,
        *OPERATION,
    ),
    "recall": (
        _ROLE_NAME,
        Key(
            "outcome", "recalled|vacant|guard|no_quorum|unknown", "`guard`: --holder or --term did not match"
        ),
        Key("previous_holder", "text?", "the node that lost the role; with `guard`, the holder"),
        Key("term", "count?", _TERM),
        *OPERATION,
    ),
    "resign": (
        _ROLE_NAME,
        Key(
            "outcome",
            "resigned|vacant|guard|no_quorum|unknown",
            "`guard`: another node holds the role, or --term did not match",
        ),
        _HOLDER,
        Key("term", "count?", _TERM),
        _SEATS,
        *OPERATION,
    ),
    "transfer": (
        _ROLE_NAME,
        Key(
            "outcome",
            "transferred|held|vacant|guard|no_quorum|unknown",
            "`held`: NODE already held the role; `guard`: --holder or --term did not match",
        ),
        _HOLDER,
        Key("previous_holder", "text?", "the node that lost the role"),
        Key("term", "count?", _TERM),
        _more("warning", "text", "why the work of a run may not go on"),
        *OPERATION,
    ),
    "run": (
        _ROLE_NAME,
        Key("outcome", "ran|lost|not_started", "`lost`: the role was lost"),
        Key("node", "text?", "this node's name"),
        Key("term", "count?", "the term of the run; null if the role was not won"),
        _more("slot", "text?", "the slot of the run"),
        _more("attempt", "count?", "this node's last attempt for the slot, which the other keys describe"),
        _more("attempts", "[slot]", "the slot's attempts on all nodes, as far as this run has followed them"),
        Key("exit_code", "count", "the exit code of `polity run`"),
        Key("given_back", "yes/no", "the run gave the role back"),
        Key("reason", "text", "why the command was stopped or not started"),
        _more("stopped_by", "signal|health_check|max_runtime?", "null if the command ended otherwise"),
        _SECONDS,
    ),
    "who": (
        _ROLE_NAME,
        Key("outcome", "held|vacant|no_quorum", ""),
        _HOLDER,
        Key("term", "count?", _TERM),
        _SOURCE,
        _more("slot", "text?", "the role's newest slot"),
        _HOLDER_STATUS,
        _WAITING,
        *_CONTACT,
        _SEATS,
        _SECONDS,
    ),
    "forget": (
        _ROLE_NAME,
        Key(
            "outcome",
            "forgotten|vacant|guard|no_quorum|unknown",
            "`vacant`: there is no such role; `guard`: a node holds it",
        ),
        _HOLDER,
        Key("term", "count?", _TERM),
        *OPERATION,
    ),
    "roles": (Key("roles", "[role]", "all known roles"), _SECONDS),
    "log": (
        _ROLE_NAME,
        Key("outcome", "told|vacant", "`vacant`: no node ever held the role"),
        Key("tenures", "[tenure]", "the latest tenures, newest last"),
        Key("missing", "[count]", "terms between them that no answering voter knows"),
        _more("lacks_early_terms", "yes/no", "the same for the terms before them"),
        _SOURCE,
        _SECONDS,
    ),
    "slots": (
        _ROLE_NAME,
        Key("outcome", "good|bad|none", "`good`: the latest slot ended with 0, or is running"),
        Key("slots", "[slot]", "the latest slots, newest last"),
        _SECONDS,
    ),
    "watch": (
        _ROLE_NAME,
        Key("term", "count", _TERM),
        _HOLDER,
        Key("previous_term", "count", "the last term reported before; 0 if there was none"),
        Key("seen", "text", "when the node saw the change, with milliseconds"),
        Key("node", "text", "the node that reports the change"),
        Key("polity", "text", "the polity's id; terms count within one polity"),
        *_CONTACT,
    ),
    "voters": (*_ELECTORATE, _SECONDS),
    **dict.fromkeys(CHANGES, _CHANGE),
    "voters rescue": (
        Key("outcome", "shown|rescued", ""),
        Key("node", "text", "the node's name"),
        Key("voter", "text", "the voter's id; a rescue makes a new one"),
        Key("polity", "text", "the polity's id; a rescue makes a new one"),
        Key("epoch", "count", "the number of the electorate"),
        Key("quorum", "count", "votes in a quorum"),
        Key("population", "count", "all voters"),
        Key("voters", "[enrolled]", "the voters in this ledger"),
        Key("roles", "[remembered]", "all roles in this ledger"),
        Key("ledger", "text", "the ledger's file"),
        Key("old_polity", "text?", "the id of the polity before the rescue; null with --show"),
        Key("kept", "text?", "the copy of the ledger before the rescue; null with --show"),
        Key("record", "text?", "the record of the rescue; null with --show"),
    ),
    "init": _SETUP,
    "join": _SETUP,
    "found": (
        Key("outcome", "founded|already_founded", ""),
        Key("polity", "text", "the polity's id"),
        Key("epoch", "count", "the number of the electorate"),
        Key("quorum", "count", "votes in a quorum"),
        Key("population", "count", "all voters"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("voters", "[enrolled]", "the voters"),
        _more("rule", "text", "the quorum rule in words"),
        _HINT,
        _SECONDS,
    ),
    "guard": (
        Key("outcome", "shown|recorded|known|refused|busy", "`known`: the file had this term already"),
        Key("state", "text", "the state file"),
        Key("given", "count?", "the caller's term; null with --show"),
        Key("term", "count?", "the highest term seen, including this one"),
        Key("role", "text?", "the file's role"),
        _more(
            "running",
            "count?",
            "the term of the guarded command that runs now, if known",
        ),
    ),
    "dissolve": (
        Key(
            "outcome",
            "planned|dissolved|nothing_to_do",
            "`planned`: not done, because --yes is missing (exit code 2)",
        ),
        Key("node", "text", "the node's name"),
        Key("polity", "text?", "the id of the polity that the node leaves"),
        Key("roles", "[given up]", "the roles of that polity"),
        Key("ledger", "text?", "the copy of the ledger"),
        Key("list", "text?", "the file that lists the roles"),
        _more("same", "[text]", "nodes that answered and belong to that polity"),
        _more("others", "[text]", "nodes that answered and belong to another polity"),
        _HINT,
        _SECONDS,
    ),
    "doctor": (
        Key("outcome", "fit|unfit", ""),
        Key("findings", "[finding]", "one for each check"),
    ),
}

# What `polity agent` answers by HTTP.
HTTP: dict[str, tuple[Key, ...]] = {
    "GET /role/NAME": (
        _ROLE_NAME,
        _HOLDER,
        Key("term", "count?", _TERM),
        _SINCE,
        Key("error", "text", "why the HTTP status is not 200"),
    ),
    "GET /health, GET /ready": (
        Key("ok", "yes/no", "the status is 200"),
        Key("error", "text", "why the HTTP status is not 200"),
    ),
    "GET /status": (
        _WORK,
        _NODES,
        Key("node", "text?", "the agent's node"),
        Key("outcome", "told|no_quorum|error", "`told`: a quorum answered"),
        Key("error", "text", "why no quorum answered"),
        Key("hint", "text", "what to do about that"),
        _more("is_unfounded", "yes/no", "no polity was found"),
        Key("asked", "text", "when the agent asked the voters"),
        Key(
            "confirmed",
            "text?",
            "when a quorum last confirmed `roles`; null if none has since the agent started, so they "
            "come from the node's ledger",
        ),
        Key(
            "electorate",
            "electorate?",
            "the voters, with the keys of `polity voters` except `seconds`",
        ),
        _more("addresses", "texts by name", "the IP addresses of voters and holders"),
        Key("roles", "[held role]", "all roles"),
        _more("changes", "[change]", "the latest changes of holder, newest first; none for slots"),
        _more(
            "slots",
            "[role's slot]",
            "the latest slots, newest first: each is a *slot* with its `role`",
        ),
    ),
}

FAILURE = (
    Key("outcome", "error", "the command failed before it had an outcome"),
    Key("error", "text", "what happened"),
    Key("hint", "text", "what to do"),
    Key("exit_code", "count", "the command's exit code"),
)

# Answers that real nodes printed.
EXAMPLES = [
    json.loads(line)
    for line in Path(__file__).with_name("json_examples.jsonl").read_text(encoding="utf-8").splitlines()
]

# Their keys are those of a command or of another object.
_DESCRIBED_ELSEWHERE = ("electorate", "role's slot")

_HEAD = """\
# Exit codes and JSON

For scripts: the exit code gives a command's outcome, and `--json` gives the details.

## Exit codes

{codes}

- Retry after 5, assume nothing after 6, and raise an alarm for 7 and 8. After 1, run the command again with
  `POLITY_DEBUG=1`, and report the bug.
- [`polity run`](running.md#exit-codes) and [`polity guard`](fencing.md#exit-codes) pass on the exit code
  of their command.
- A command that has reached its outcome exits with that code, even after a signal or with a closed stdout.
  A second signal stops it at once. If a full disk keeps it from writing the answer, the code is 1.

## JSON

With `--json` a command prints one line of ASCII with one object. Commands that watch print one for each
change, and `polity run` writes its object to the file of `--report`. For `polity elect backup --json`:

```json
{example}
```

- `command` is the command's name, or null if none was given.
- Unless the exit code is 0, there are also `error`, `hint` (what to do) and `exit_code`. A command that
  failed before it had an outcome has only these, and the `outcome` `error`.
- Values are strings unless a type is named. Ids are in hex, and times in UTC: `2026-01-31T12:00:00Z`.
  Explanations, such as `reason`, `error` and `hint`, may be empty.
- No key is ever left out, but keys may be added. Those marked `*` may also change.
"""

_FOOT = "Generated by `python -m tests.docs.json_reference > docs/json.md`."


def document() -> str:
    """All of docs/json.md."""
    codes = _table(["code", "meaning"], [[str(code), text] for code, text in EXIT_CODES.items()])
    commands = {
        ", ".join(command for command in COMMANDS if COMMANDS[command] == keys): keys
        for keys in COMMANDS.values()
    }
    objects = {name: keys for name, keys in PARTS.items() if name not in _DESCRIBED_ELSEWHERE}
    tables = (*commands.values(), *HTTP.values(), *objects.values())
    texts = [(key.name, _text(key)) for keys in tables for key in keys]
    shared = [text for text in dict.fromkeys(texts) if texts.count(text) > 1]
    example = json.dumps(next(answer for answer in EXAMPLES if answer["command"] == "elect"))
    parts = [
        _HEAD.format(codes=codes, example=example).strip(),
        "### Keys of several objects",
        "\n".join(fill(f"- `{name}`{text}", "  ") for name, text in shared),
        "### Keys of each command",
        fill(
            "The keys beside a command are described above. *operation* stands for "
            f"{_names(OPERATION)}, which `who` without `--cached` has too."
        ),
        _groups(commands, shared),
        "### Answers of `polity agent` by HTTP",
        _groups(HTTP, shared),
        "### Objects in these values",
        _groups(objects, shared),
        _FOOT,
    ]
    return "\n\n".join(parts) + "\n"


def _groups(groups: dict[str, tuple[Key, ...]], shared: list[tuple[str, str]]) -> str:
    """An item for each group: the names of its shared keys, and below them its own keys in full."""
    lines = []
    for name, keys in groups.items():
        is_operation = keys[-len(OPERATION) :] == OPERATION
        rest = keys[: -len(OPERATION)] if is_operation else keys
        others = _names(key for key in rest if (key.name, _text(key)) in shared)
        others += ", *operation*" if is_operation else ""
        lines.append(fill(f"- **{name}**{others and ': '}{others}", "  "))
        own = [key for key in keys if (key.name, _text(key)) not in shared]
        lines += [fill(f"  - {_name(key)}{_text(key)}", "    ") for key in own]
    return "\n".join(lines)


def _names(keys: Iterable[Key]) -> str:
    return ", ".join(_name(key) for key in keys)


def _name(key: Key) -> str:
    return f"`{key.name}`{'' if key.fixed else '*'}"


def _text(key: Key) -> str:
    """What follows the key's name: its type and meaning."""
    kind = key.kind.rstrip("?")
    null = "nullable" if key.kind.endswith("?") and "null" not in key.meaning else ""
    notes = ", ".join(filter(None, ["" if "|" in kind else _words(kind), null]))
    meaning = key.meaning
    if "|" in kind:
        meaning = ", ".join(f"`{word}`" for word in kind.split("|")) + (meaning and f" ({meaning})")
    return f"{notes and f' ({notes})'}: {meaning}"


def _table(head: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows])


def _words(kind: str) -> str:
    """The type in words; nothing for a text."""
    if kind.startswith("["):
        return f"list of {_words(kind[1:-1]) or 'strings'}"
    return {"text": "", "yes/no": "bool", "count": "int", "number": "float", "texts by name": "object"}.get(
        kind, f"*{kind}*"
    )


if __name__ == "__main__":
    print(document(), end="")
