"""The keys of every JSON answer: the source of docs/reference/json.md, and of the check of answers in tests.

A kind is `text`, `count` (a whole number from 0), `number`, `yes/no`, `texts by name`,
words separated by `|` (one of them),
the name of a shape, or any of these with `?` (or null) or in brackets (a list of them).

    python -m tests.docs.json_reference > docs/reference/json.md
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from polity_cli.cli.common.options import EXIT_CODES
from polity_cli.wire.mirrors import MirrorState
from tests.docs.cli_reference import fill


class Key(NamedTuple):
    """A key of an answer. Scripts may rely on `fixed` ones; others may still change."""

    name: str
    kind: str
    meaning: str = ""
    fixed: bool = True


def _more(name: str, kind: str, meaning: str = "") -> Key:
    return Key(name, kind, meaning, fixed=False)


OPERATION = (
    Key("votes", "votes"),
    Key("round_trips", "count", "rounds of messages to all voters"),
    Key("seconds", "number", "from start to answer"),
    _more("silent", "[text]", "nodes whose voters did not answer the last query"),
    _more("may_take_effect", "yes/no", "the outcome is `unknown`"),
)
_SECONDS = _more("seconds", "number", "from start to answer")
_HINT = _more("hint", "text")

_DRAINED = _more("drained", "[text]?")
_WAITING = _more("waiting", "[text]?", "the nodes that stand by, the next one first")

_SETUP = (
    Key(
        "outcome", "ready|waiting|not_started|dry_run", "`waiting`: the node works, and more voters must join"
    ),
    Key("node", "text"),
    Key("address", "text", "the node's address and port"),
    Key("files", "[text]"),
    _more("commands", "[text]", "the calls of `systemctl`"),
    _more("by_hand", "[text]", "what you must start"),
    _HINT,
)

_ROLE_NAME = Key("role", "text")
_HOLDER = Key(
    "holder",
    "text?",
    "null if the role is vacant, and with `no_quorum` and `unknown` if it is not known",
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
    Key("slot", "text"),
    Key("attempt", "count", "1, or more after `--retries` or `--rerun`"),
    Key(
        "fate",
        "running|ended|cut_off|missed|paused|unknown",
        "`cut_off`: the role was lost, polity was killed, or the lease is over; `unknown`: the slot "
        "was used, and the voters no longer know how the command ended",
    ),
    Key("node", "text?", "where the command started; null for a missed slot, like the following keys"),
    Key("term", "count?", _TERM),
    Key("begun", "text?", "by the voters' clocks"),
    Key("ended", "text?", "when the command ended, or a run took the role over; null until then"),
    Key("exit_code", "count?", "null unless `fate` is `ended`"),
    Key(
        "reason",
        "text",
        "why the command was cut off, or which other line used a missed slot",
    ),
)
_ELECTORATE = (
    Key("polity", "text"),
    Key("epoch", "count", "the number of the electorate"),
    Key("quorum", "count", "votes in a quorum"),
    Key("population", "count"),
    Key("may_fail", "count", "how many of the answering voters may still fail"),
    Key("voters", "[voter]", "the voters, and other nodes that answer as one"),
    _more("may_fail_at_most", "count", "how many voters may fail while all others answer"),
    _more("has_quorum", "yes/no"),
    _more(
        "is_changing",
        "yes/no",
        "decisions need the old and the new voters now",
    ),
    _more("rule", "text"),
    _HINT,
)

_WORK = Key("work", "work?", "null without a quorum")
_NODES = _more("nodes", "[member]")

PARTS: dict[str, tuple[Key, ...]] = {
    "work": (
        Key("level", "ok|warning|error", "of the worst problem"),
        _more("headline", "text"),
        Key("problems", "[problem]", "errors first"),
        Key("services", "[service]"),
        Key("jobs", "[job]"),
        _more("held", "[service]", "other roles with a holder"),
        _more("vacant", "[text]", "the remaining roles"),
        Key("drained", "[maintenance]"),
        Key("paused", "[maintenance]"),
        Key("pinned", "[maintenance]"),
    ),
    "listed job": (
        Key("role", "text"),
        Key("schedule", "text"),
        Key("time_zone", "text"),
        Key("next", "text?"),
        Key("nodes", "[text]", "those with this schedule and command"),
        Key("added", "yes/no", "by `polity job add`"),
        Key("argv", "[text]?", "only on a node that has the job"),
        Key("with", "text?", "the service on whose node it runs"),
        Key("problems", "texts by name", "by node"),
    ),
    "job output": (
        Key("run", "slot"),
        Key("state", "shown|private|not_kept|not_added|unreadable|no_answer"),
        Key("output", "text?", "the last 32 KiB"),
        Key("bytes", "count", "the size of the whole output, if shown"),
    ),
    "maintenance": (
        Key("name", "text"),
        Key("reason", "text"),
        Key("since", "text?", "by the voters' clocks"),
    ),
    "problem": (
        Key("level", "warning|error"),
        Key("kind", "text", "see [status.md](../operations/status.md#problems)"),
        Key("role", "text?", "null for the cluster"),
        _more("node", "text?", "the node that has the problem, if it is one node's"),
        _more("text", "text"),
        _more("hint", "text"),
    ),
    "service": (
        _ROLE_NAME,
        Key("state", "running|starting|finished|paused|down|idle|crashing|held", "`held`: no service"),
        Key("is_stopped", "yes/no", "it is stopped under a pin or during a job. `state` is then `starting`"),
        _more("stopping_on", "text?", "where it is still stopping. `state` is then `starting` or `paused`"),
        Key("holders", "[text]", "one for each held seat"),
        _more("seats", "count", "`--max`"),
        _SINCE,
        Key("standbys", "[text]?", "the next one first"),
        _more("unfit", "texts by name", "what speaks against a start, by node"),
        Key("drained_standbys", "[text]", "drained nodes whose runs are fit"),
        _more("is_up", "yes/no?", "whether a holder has seen it up; null if the holder reports nothing"),
        _more("members", "[text]", "the addresses and units of `polity service add`"),
        _more("restarts", "count", "restarts in place, in the last ten minutes"),
        _more("mirror", "mirror?", "the disk that DRBD mirrors, with `--fence disk`"),
    ),
    "mirror": (
        _more("resource", "text"),
        _more("state", "|".join(MirrorState), "as the half that is worse off reports it"),
        _more("percent", "count", "100 if both copies are current; else the progress of a resync"),
        _more("only_copy_on", "text?", "the node with the only current copy"),
        _more("since", "text?", "since when it has that"),
    ),
    "work event": (Key("seen", "text", "its time"), Key("node", "text"), Key("text", "text")),
    "pinned seat": (Key("role", "text"), Key("node", "text")),
    "supervisor": (
        Key("role", "text"),
        Key("result", "replaced|not_running|too_old|failed"),
        Key("why", "text", "why it was not replaced"),
    ),
    "node's service": (
        _ROLE_NAME,
        Key("node", "text"),
        Key("origin", "text", "`tie` for `polity service add`, `run`, or `block` for Python"),
        Key("members", "[text]"),
        Key("lease", "count?", "in seconds"),
        Key("fence", "text?"),
        Key("prefer", "text?", "the service's home"),
        Key("phase", "text?", "standby, unfit, starting, up, stopping, blocked, stopped or ended"),
        Key("unfit", "text", "what speaks against a start there"),
    ),
    "move": (_ROLE_NAME, Key("from", "text"), Key("to", "text"), Key("is_home", "yes/no")),
    "job": (
        _ROLE_NAME,
        Key("state", "done|running|paused|unknown|failed|cut_off|missed|overrun"),
        _more("line", "text?", "its cron line"),
        _more("zone", "text?"),
        Key("last", "slot?"),
        Key("next", "text?"),
        _more("last_success", "text?", "null if no success is known"),
        _more("failures", "count", "attempts that have failed in a row"),
        _more("nodes", "[text]", "the nodes that report a schedule"),
    ),
    "member": (
        _more("node", "text"),
        _more("status", "text"),
        _more("is_voter", "yes/no"),
        _more("has_report", "yes/no", "without a report, the node's disk, clock and starts are not known"),
        _more("version", "text?"),
    ),
    "votes": (
        Key("yes", "count", "voters that agreed"),
        Key("no", "count", "voters that named another holder"),
        Key("required", "count", "votes in a quorum; 0 if the electorate is unknown"),
        Key("population", "count", "0 if the electorate is unknown"),
    ),
    "role": (*_ROLE, _HOLDER_STATUS),
    "seat": (Key("seat", "count", "the seat's number, from 1"), *_ROLE[:3]),
    "given up": _ROLE,
    "tenure": (
        Key("term", "count", _TERM),
        _HOLDER,
        Key("seen", "text", "start of the tenure by the voters' clocks"),
        Key("reason", "text"),
        Key("slot", "text?"),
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
        _more(
            "idle", "lease_over|no_run?", "why [no run works](../operations/status.md#problems) on the holder"
        ),
        _more("recall", "text?", "the command that frees the role from a gone or idle holder"),
    ),
    "change": (
        *_ROLE[:3],
        Key(
            "previous_holder",
            "text?",
            "null if not known",
        ),
        Key("at", "text", "by the voters' clocks"),
        Key("reason", "text"),
        _more("transferred", "yes/no", "the role passed from node to node without a vacancy"),
    ),
    "enrolled": (
        Key("node", "text"),
        Key("voter", "text"),
    ),
    "electorate": _ELECTORATE,
    "voter": (
        Key("node", "text"),
        Key("voter", "text"),
        Key("status", "text", "alive, leaving, left, failed or unknown in Serf"),
        Key("enrolled", "yes/no", "false if the node answers as a voter but is not in the electorate"),
        _more("answers", "yes/no"),
        _more("joins", "yes/no", "the current change adds the voter"),
        _more("leaves", "yes/no", "the current change removes the voter"),
        _more("set_back", "yes/no", "its ledger was rolled back; the voter then counts as silent"),
        _more("can_write", "yes/no?", "null without a report. A voter that cannot write does not count"),
        _more("disk_fault", "text", "why it cannot write"),
    ),
    "size": (
        Key("population", "count"),
        Key("quorum", "count", "votes in a quorum"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("answer", "count", "how many voters answered just now"),
    ),
    "remembered": (
        _ROLE_NAME,
        _HOLDER,
        Key("term", "count"),
        Key("old_term", "count?", "the term before the rescue, 0 if the ledger had none; null with --show"),
        Key(
            "known",
            "confirmed|accepted|promised",
            "`confirmed`: decided; `accepted`: perhaps decided; `promised`: only the name is known",
        ),
        _more("accepted", "text", "the ballot of the newest accepted tenure: round, proposer, `/fast`"),
        _more("promised", "text"),
    ),
    "finding": (
        Key("check", "text"),
        Key("level", "ok|warn|FAIL", "only FAIL makes the node unfit"),
        Key("text", "text"),
        Key("advice", "text"),
    ),
}

_CHANGE = (
    Key("outcome", "changed|unchanged|planned", "`planned` with --dry-run"),
    Key("polity", "text"),
    Key("epoch", "count", "the number of the electorate"),
    Key("before", "size"),
    Key("after", "size"),
    Key("enrols", "[text]", "nodes that become voters"),
    Key("strikes", "[text]", "nodes that stop being voters"),
    Key("carried", "[text]", "roles carried over to the new voters"),
    _more("rule", "text"),
    _SECONDS,
)
CHANGES = tuple(f"voters {word}" for word in ("add", "remove", "replace", "rule", "sync"))
_RETIRED = Key("retired", "yes/no", "whether this was the last node, and the role is forgotten")
_UNIT = (
    Key("unit", "text", "the last service, or else the last mount"),
    Key("members", "[text]", "addresses and units"),
    Key("files", "[text]", "the files that change"),
)

COMMANDS: dict[str, tuple[Key, ...]] = {
    "status": (
        Key("outcome", "told|no_quorum|error"),
        _WORK,
        _NODES,
        _more("node", "text?"),
        _more("asked", "text"),
        _more("electorate", "electorate?", "as of `voters`"),
    ),
    "drain": (
        Key("outcome", "drained"),
        Key("node", "text"),
        Key("moved", "[text]"),
        _more("warnings", "[text]", "the moved services of which it is not known whether they are up"),
        _SECONDS,
    ),
    "rebalance": (
        Key("outcome", "rebalanced|dry_run|incomplete"),
        Key("moves", "[move]", "in their order; without `--dry-run`, those that have succeeded"),
        _more("notes", "texts by name", "why a service cannot move, or cannot go home"),
        _more("warnings", "[text]", "the moved services of which it is not known whether they are up"),
        _SECONDS,
    ),
    "notify test": (
        Key("outcome", "sent"),
        Key("node", "text"),
        Key("has_heartbeat", "yes/no", "whether the heartbeat's URL was called too"),
        Key("warnings", "[text]", "what keeps the agents from sending"),
    ),
    "undrain": (
        Key("outcome", "undrained"),
        Key("node", "text"),
        Key("was_drained", "yes/no"),
        _SECONDS,
    ),
    "pause": (
        Key("outcome", "paused"),
        _ROLE_NAME,
        _more("warnings", "[text]", "the `--with` jobs that the pause interrupted"),
        _SECONDS,
    ),
    "pin": (
        Key("outcome", "pinned"),
        Key("pins", "[pinned seat]"),
        _more("disk_only", "[text]", "the named roles whose disk is mounted with no service running"),
        _more("warnings", "[text]", "for example, that a service is still running, or is not pinned"),
        _SECONDS,
    ),
    "unpin": (
        Key("outcome", "unpinned|not_pinned"),
        Key("pins", "[pinned seat]", "those that ended"),
        _SECONDS,
    ),
    "resume": (Key("outcome", "resumed"), _ROLE_NAME, Key("was_paused", "yes/no"), _SECONDS),
    "elect": (
        _ROLE_NAME,
        Key("outcome", "won|held|lost|no_quorum|unknown", "`held`: the node already held the role"),
        _HOLDER,
        Key("term", "count?", _TERM),
        Key("candidate", "text"),
        Key("previous_holder", "text?", "the node that `--take-over` has replaced"),
        _SEATS,
        *OPERATION,
    ),
    "recall": (
        _ROLE_NAME,
        Key("outcome", "recalled|vacant|guard|no_quorum|unknown", "`guard`: another holder or term"),
        Key("previous_holder", "text?", "the node that lost the role; with `guard`, the holder"),
        Key("term", "count?", _TERM),
        *OPERATION,
    ),
    "resign": (
        _ROLE_NAME,
        Key(
            "outcome",
            "resigned|vacant|guard|no_quorum|unknown",
            "`guard`: another holder or term",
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
            "`held`: NODE already held the role; `guard`: another holder or term",
        ),
        _HOLDER,
        Key("previous_holder", "text?", "the node that lost the role"),
        Key("term", "count?", _TERM),
        _more("warning", "text", "why the service may not start, and which jobs are interrupted"),
        *OPERATION,
    ),
    "run": (
        _ROLE_NAME,
        Key("outcome", "ran|lost|not_started"),
        Key("node", "text?"),
        Key("term", "count?", "null if the role was not won"),
        _more("slot", "text?"),
        _more("attempt", "count?", "this node's last attempt for the slot, which the other keys describe"),
        _more("attempts", "[slot]", "the slot's attempts on all nodes, as far as this run has followed them"),
        Key("exit_code", "count"),
        Key("given_back", "yes/no"),
        Key("reason", "text", "why the command was stopped or not started"),
        _more("stopped_by", "signal|health_check|max_runtime?", "null if the command ended otherwise"),
        _SECONDS,
    ),
    "who": (
        _ROLE_NAME,
        Key("outcome", "held|vacant|no_quorum"),
        _more("is_paused", "yes/no?", "it is `vacant` by a pause"),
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
    "roles": (Key("roles", "[role]"), _DRAINED, _SECONDS),
    "log": (
        _ROLE_NAME,
        Key("outcome", "told|vacant", "`vacant`: no node ever held the role"),
        Key("tenures", "[tenure]", "newest last"),
        _more("events", "[work event]", "a service's kills, pins, blocks and the like, newest last"),
        Key("missing", "[count]", "terms between them that no answering voter knows"),
        _more("lacks_early_terms", "yes/no", "the same for the terms before them"),
        _SOURCE,
        _SECONDS,
    ),
    "slots": (
        _ROLE_NAME,
        Key("outcome", "good|bad|none", "`good`: the latest slot ended with 0, or is running"),
        Key("slots", "[slot]", "newest last"),
        _SECONDS,
    ),
    "watch": (
        _ROLE_NAME,
        Key("term", "count", _TERM),
        _HOLDER,
        Key("previous_term", "count", "the last term reported before; 0 if there was none"),
        Key("seen", "text", "when the node saw the change, with milliseconds"),
        Key("node", "text", "the node that reports the change"),
        Key("polity", "text", "terms count within one polity"),
        *_CONTACT,
    ),
    "voters": (*_ELECTORATE, _DRAINED, _SECONDS),
    **dict.fromkeys(CHANGES, _CHANGE),
    "voters rescue": (
        Key("outcome", "shown|rescued"),
        Key("node", "text"),
        Key("voter", "text", "new after a rescue"),
        Key("polity", "text", "new after a rescue"),
        Key("epoch", "count", "the number of the electorate"),
        Key("quorum", "count", "votes in a quorum"),
        Key("population", "count"),
        Key("voters", "[enrolled]"),
        Key("roles", "[remembered]"),
        Key("ledger", "text"),
        Key("old_polity", "text?", "null with --show"),
        Key("kept", "text?", "the old ledger's copy; null with --show"),
        Key("record", "text?", "the rescue's record; null with --show"),
    ),
    "service add": (
        Key("outcome", "running|standing_by|waiting|dry_run", ""),
        Key("role", "text", ""),
        *_UNIT,
        Key("interrupts", "yes/no", "whether the line stops members that run on this node"),
        Key("adopts", "yes/no", "whether members that ran here without a role keep running under it"),
        Key("holds", "yes/no", "whether this node ran the members under their role before the command"),
    ),
    "service reload": (Key("outcome", "reloaded|incomplete"), Key("supervisors", "[supervisor]")),
    "service remove": (Key("outcome", "removed|not_tied|dry_run", ""), *_UNIT, _RETIRED),
    "service list": (Key("services", "[node's service]"), Key("silent", "[text]", "nodes without a report")),
    "clear": (
        Key("outcome", "cleared"),
        _ROLE_NAME,
        Key("cleared", "[text]", "the nodes that have forgotten something"),
        Key("silent", "[text]", "the nodes whose agents have not answered"),
    ),
    "service accept-loss": (Key("outcome", "accepted|not_stale"), Key("role", "text"), Key("node", "text")),
    "service unblock": (
        Key("outcome", "unblocked|not_blocked", ""),
        Key("role", "text", ""),
        Key("node", "text?", "where the work may have been"),
    ),
    "job add": (
        Key("outcome", "added|changed|unchanged|dry_run|no_systemd"),
        Key("role", "text"),
        Key("schedule", "text"),
        Key("time_zone", "text"),
        Key("next", "[text]", "three times"),
        Key("argv", "[text]", "the command as it is stored"),
        Key("line", "text", "the whole `polity job add` line, for a shell"),
        Key("change", "none|extra_run|skipped_run?", "what a new schedule causes"),
        Key("files", "[text]", "the files that change"),
        Key("crontab", "text?", "the line for /etc/cron.d, without systemd"),
    ),
    "job list": (Key("jobs", "[listed job]"), Key("silent", "[text]", "nodes whose jobs are not known")),
    "job logs": (Key("role", "text"), Key("attempts", "[job output]", "newest last")),
    "job run": (
        Key("outcome", "ran|lost|not_started"),
        Key("role", "text"),
        Key("slot", "text?"),
        Key("attempt", "count?"),
        Key("exit_code", "count"),
    ),
    "job remove": (
        Key("outcome", "removed|not_added|dry_run"),
        Key("role", "text"),
        Key("files", "[text]", "the files that change"),
        _RETIRED,
    ),
    "export": (
        Key("roles", "[text]", "the roles that the script sets up"),
        Key("script", "text"),
        Key("not_carried", "[text]", "a sentence for each thing that the script leaves out"),
    ),
    "init": _SETUP,
    "join": _SETUP,
    "found": (
        Key("outcome", "founded|already_founded"),
        Key("polity", "text"),
        Key("epoch", "count", "the number of the electorate"),
        Key("quorum", "count", "votes in a quorum"),
        Key("population", "count"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("voters", "[enrolled]"),
        _more("rule", "text"),
        _HINT,
        _SECONDS,
    ),
    "guard": (
        Key("outcome", "shown|recorded|known|refused|busy", "`known`: the file had this term already"),
        Key("state", "text"),
        Key("given", "count?", "the caller's term; null with --show"),
        Key("term", "count?", "the highest term seen, including this one"),
        Key("role", "text?"),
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
            "`planned`: without --yes; exit code 2",
        ),
        Key("node", "text"),
        Key("polity", "text?", "the id of the polity that the node leaves"),
        Key("roles", "[given up]"),
        Key("ledger", "text?", "the copy of the ledger"),
        Key("list", "text?", "the file that lists the roles"),
        _more("same", "[text]", "answering nodes of that polity"),
        _more("others", "[text]", "answering nodes of another polity"),
        _HINT,
        _SECONDS,
    ),
    "doctor": (
        Key("outcome", "fit|unfit"),
        Key("findings", "[finding]"),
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
        Key("ok", "yes/no"),
        Key("error", "text", "why the HTTP status is not 200"),
    ),
    "GET /status": (
        _WORK,
        _NODES,
        Key("node", "text?"),
        Key("outcome", "told|no_quorum|error"),
        Key("error", "text", "why no quorum answered"),
        Key("hint", "text"),
        _more("is_unfounded", "yes/no"),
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
            "as of `voters`",
        ),
        _more("addresses", "texts by name", "the IP addresses of voters and holders"),
        Key("roles", "[held role]"),
        _more("changes", "[change]", "newest first; none for slots"),
        _more(
            "slots",
            "[role's slot]",
            "newest first; each is a *slot* with its `role`",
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

## Exit codes

{codes}

- Retry after 5, assume nothing after 6, and raise an alarm for 7 and 8. After 1, run the command again with
  `POLITY_DEBUG=1`, and report the bug.
- [`polity run`](locks.md#exit-codes) and `polity guard` pass on the exit code of their command.
  Each
  command's `--help` lists its codes.
- A command that has reached its outcome exits with that code, even after a signal or with a closed stdout.
  A second signal stops it at once. If a full disk keeps it from writing the answer, the code is 1.

## JSON

With `--json` a command prints one line of ASCII with one object. Commands that watch print one for each
change, and `polity run` writes its object to the file of `--report`.

- `command` is the command's name, or null if none was given.
- Unless the exit code is 0, there are also `error`, `hint` (what to do) and `exit_code`. A command that
  failed before it had an outcome has only these, and the `outcome` `error`.
- Values are strings unless a type is named; brackets mean a list. `polity` and `voter` are ids in hex, and
  times are in UTC: `2026-01-31T12:00:00Z`. Explanations, such as `reason`, `error` and `hint`, may be empty.
- No key is ever left out, but keys may be added. Those marked `*` may also change.
"""

_FOOT = "Generated by `python -m tests.docs.json_reference > docs/reference/json.md`."


def document() -> str:
    """All of docs/reference/json.md."""
    codes = _table(["code", "meaning"], [[str(code), text] for code, text in EXIT_CODES.items()])
    commands = {
        ", ".join(command for command in COMMANDS if COMMANDS[command] == keys): keys
        for keys in COMMANDS.values()
    }
    objects = {name: keys for name, keys in PARTS.items() if name not in _DESCRIBED_ELSEWHERE}
    tables = (*commands.values(), *HTTP.values(), *objects.values())
    texts = [(key.name, _text(key)) for keys in tables for key in keys if not _is_plain(key)]
    shared = [text for text in dict.fromkeys(texts) if texts.count(text) > 1]
    parts = [
        _HEAD.format(codes=codes).strip(),
        "### Keys of several objects",
        "\n".join(fill(f"- `{name}`{text}", "  ") for name, text in shared),
        "### Keys of each command",
        fill(
            "Each entry first lists the keys that are explained above or need no explanation, and then its "
            "own keys. A type in italics is an [object](#objects-in-these-values). *operation* is short for "
            f"the keys {_names(OPERATION)}. `who` also has these keys, except with `--cached`."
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
    """An item for each group: its shared and plain keys, and below them its other keys in full."""
    lines = []
    for name, keys in groups.items():
        is_operation = keys[-len(OPERATION) :] == OPERATION
        rest = keys[: -len(OPERATION)] if is_operation else keys
        others = _names(key for key in rest if _is_plain(key) or (key.name, _text(key)) in shared)
        others += ", *operation*" if is_operation else ""
        lines.append(fill(f"- **{name}**{others and ': '}{others}", "  "))
        own = [key for key in keys if not _is_plain(key) and (key.name, _text(key)) not in shared]
        lines += [fill(f"    - {_name(key)}{_text(key)}", "      ") for key in own]
    return "\n".join(lines)


def _names(keys: Iterable[Key]) -> str:
    return ", ".join(_name(key) + (_text(key) if _is_plain(key) else "") for key in keys)


def _is_plain(key: Key) -> bool:
    """Whether name and type say it all."""
    return not (key.meaning or _is_choice(key))


def _is_choice(key: Key) -> bool:
    return "|" in key.kind or key.name == "outcome"


def _name(key: Key) -> str:
    return f"`{key.name}`{'' if key.fixed else '*'}"


def _text(key: Key) -> str:
    """What follows the key's name: its type and meaning."""
    kind = key.kind.rstrip("?")
    null = "nullable" if key.kind.endswith("?") and "null" not in key.meaning else ""
    notes = ", ".join(filter(None, ["" if _is_choice(key) else _words(kind), null]))
    meaning = key.meaning
    if _is_choice(key):
        meaning = ", ".join(f"`{word}`" for word in kind.split("|")) + (meaning and f" ({meaning})")
    return f"{notes and f' ({notes})'}{meaning and f': {meaning}'}"


def _table(head: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows])


def _words(kind: str) -> str:
    """The type in words; nothing for a text."""
    if kind.startswith("["):
        return f"[{_words(kind[1:-1]) or 'string'}]"
    return {"text": "", "yes/no": "bool", "count": "int", "number": "float", "texts by name": "object"}.get(
        kind, f"*{kind}*"
    )


if __name__ == "__main__":
    print(document(), end="")
