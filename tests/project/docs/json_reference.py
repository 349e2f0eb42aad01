"""Describes the keys of all JSON output. Tests validate real output against these tables.

A key's kind is `text`, `count` (a non-negative integer), `number`, `yes/no`, `texts by name`, alternatives
separated by `|`, or the name of an object in PARTS. A trailing `?` allows null, and brackets mean a list.

    python -m tests.project.docs.json_reference > docs/reference/json.md
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from polity_cli.cli.common.options import EXIT_CODES
from polity_cli.core.wire.mirrors import MirrorState
from tests.project.docs.cli_reference import fill, table


class Key(NamedTuple):
    """A key of an answer. Scripts may rely on `fixed` ones; others may still change."""

    name: str
    kind: str
    meaning: str = ""
    fixed: bool = True


def _more(name: str, kind: str, meaning: str = "") -> Key:
    return Key(name, kind, meaning, fixed=False)


OPERATION = (
    Key("votes", "votes", "the vote count"),
    Key("round_trips", "count", "the number of message rounds with the voters about this role"),
    Key("seconds", "number", "how long the command took"),
    _more("silent", "[text]", "after `no_quorum` or `unknown`, voters that did not answer"),
    _more("may_take_effect", "yes/no", "true if the outcome is `unknown`"),
)
_SECONDS = _more("seconds", "number", "how long the command took")
_HINT = _more("hint", "text")

_DRAINED = _more("drained", "[text]?", "the drained nodes")
_WAITING = _more("waiting", "[text]?", "the standbys, in failover order")

_SETUP = (
    Key(
        "outcome",
        "ready|waiting|not_started|dry_run",
        "`waiting`: the node is up, but more voters must join. `not_started`: see `by_hand`",
    ),
    Key("node", "text"),
    Key("address", "text", "the node's address and port"),
    Key("files", "[text]"),
    _more("commands", "[text]", "the `systemctl` commands"),
    _more("by_hand", "[text]", "the programs that you must start yourself"),
    _HINT,
)

_ROLE_NAME = Key("role", "text")
_HOLDER = Key(
    "holder",
    "text?",
    "the node that holds the role; null if vacant or unknown. A paused role has `(paused)`, or null in `who`",
)
_TERM = "the fencing token, which increases with each change and may skip numbers"
_SOURCE = Key("source", "quorum|ledger", "`ledger`: read from this node's ledger, which may be out of date")
_HOLDER_STATUS = _more(
    "holder_status",
    "text?",
    "the holder's status in Serf: `alive`, `leaving`, `left` or `failed`",
)

_CONTACT = (
    Key("address", "text?", "the holder's IP address in Serf"),
    Key("tags", "texts by name", "the holder's Serf tags, except the one for the port of `polity agent`"),
)

_SEATS = Key(
    "seats",
    "[seat]?",
    "with `--max` above 1, the seats that `elect` acquired or `resign` released, or all seats for "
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
    Key("slot", "text", "the time or ID of the scheduled run"),
    Key("attempt", "count", "the attempt number: 1, or higher after `--retries` or `--rerun`"),
    Key(
        "fate",
        "running|ended|cut_off|missed|paused|unknown",
        "`cut_off`: interrupted, for example by a signal or a lost role. "
        "`unknown`: the run started, but the voters no longer have its result",
    ),
    Key(
        "node",
        "text?",
        "where the command started; null for a missed or paused run",
    ),
    Key("term", "count?", _TERM),
    Key("begun", "text?", "the start time, by the voters' clocks"),
    Key("ended", "text?", "when the command exited, or another process took the role over; null until then"),
    Key("exit_code", "count?", "the command's exit code; null unless `fate` is `ended`"),
    Key(
        "reason",
        "text",
        "why the run was interrupted or paused, or which other schedule used a missed slot",
    ),
)
_VOTER_LIST = (
    Key("polity", "text"),
    Key("epoch", "count", "the version of the voter list"),
    Key("quorum", "count", "the number of votes that a decision needs"),
    Key("population", "count"),
    Key("may_fail", "count", "how many of the answering voters may still fail"),
    Key("voters", "[voter]", "the voters, and any other nodes that are set up to vote and answer"),
    Key("spares", "[text]", "the live nodes that can replace a voter"),
    _more("zones", "[zone]", "the zones that have a voter or a spare"),
    _more("may_fail_at_most", "count", "how many voters may fail while all others answer"),
    _more("has_quorum", "yes/no", "whether enough voters answer and can write to make a decision"),
    _more(
        "is_changing",
        "yes/no",
        "true while decisions need both the old and the new voters",
    ),
    _more("rule", "text"),
    _HINT,
)

_WORK = Key("work", "work?", "services, jobs and their problems; null without a quorum")
_NODES = _more("nodes", "[member]", "the voters, and the other Serf members that have not left")

PARTS: dict[str, tuple[Key, ...]] = {
    "work": (
        Key("level", "ok|warning|error", "the level of the worst problem"),
        _more("headline", "text", "a one-line summary of the services and jobs"),
        _more("summary", "text", "the first line of `polity status`, which starts with any bad news"),
        Key("problems", "[problem]", "the problems, errors first"),
        Key("services", "[service]", "the state of each service"),
        Key("jobs", "[job]", "the state of each job"),
        _more("held", "[service]", "other roles with a holder"),
        _more(
            "vacant",
            "[text]",
            "the remaining roles, elected ones first, except [old ones](cluster.md#old-role-names)",
        ),
        Key("drained", "[maintenance]", "the drained nodes"),
        Key("leaving", "[maintenance]", "the running nodes on which `polity leave` was run"),
        Key("paused", "[maintenance]", "the paused roles"),
        Key("pinned", "[maintenance]", "the pinned services"),
    ),
    "applied job": (
        Key("role", "text"),
        Key("outcome", "added|changed|unchanged|removed|not_in_file", "the result"),
        Key("details", "[text]", "what changes"),
    ),
    "listed job": (
        Key("role", "text"),
        Key("schedule", "text"),
        Key("time_zone", "text"),
        Key("next", "text?"),
        Key("nodes", "[text]", "the nodes that have this schedule and command"),
        Key("added", "yes/no", "whether it was added with `polity job add`"),
        Key("argv", "[text]?", "the command; null unless added on this node"),
        Key("with", "text?", "the service on whose node it runs"),
        Key("catch_up", "yes/no", "whether it has `--catch-up` on these nodes"),
        Key("problems", "texts by name", "the job's problem on each node that has one"),
    ),
    "job runs": (
        Key("role", "text"),
        Key("node", "text?", "the node, unless there was none or several skipped the run"),
        Key("state", "running|done|failed|interrupted|skipped|missed|no_record", "the result"),
        Key("count", "count", "how many consecutive runs share the entry"),
        Key("begun", "text", "when the first of them began, or was due"),
        Key("last_begun", "text", "the same for the last, which the other keys describe"),
        Key("scheduled", "text", "its scheduled time"),
        Key("attempt", "count", "its attempt number"),
        Key("manual", "yes/no", "whether `polity job run` started it"),
        Key("duration_s", "number?", "the longest duration of the command"),
        Key("exit_code", "count?", "the command's exit status"),
        Key("reason", "text", "why the run was stopped or skipped"),
        Key("last_line", "text?", "a failure's last line of output, if you may read it"),
    ),
    "job output": (
        Key("run", "slot", "the attempt that produced the output"),
        Key(
            "state",
            "shown|private|not_kept|not_added|unreadable|no_answer",
            "whether the output is shown, or why not. `not_added`: the node did not use `polity job add`",
        ),
        Key("output", "text?", "the last 32 KiB of the output"),
        Key("bytes", "count", "the size of the whole output, if shown"),
    ),
    "maintenance": (
        Key("name", "text", "the drained or leaving node, or the paused or pinned role"),
        Key("reason", "text", "the text of `--reason`"),
        Key("since", "text?", "the start time, by the voters' clocks"),
    ),
    "problem": (
        Key("level", "warning|error", "the severity"),
        Key("kind", "text", "see [the list of problems](status.md#problems)"),
        Key("role", "text?", "the affected role; null for a problem of the whole cluster"),
        _more("node", "text?", "the affected node, if the problem concerns a single node"),
        _more("down_holder", "text?", "the node that is down and still holds the role"),
        _more("text", "text", "what is wrong"),
        _more("hint", "text"),
    ),
    "service": (
        _ROLE_NAME,
        Key(
            "state",
            "running|starting|finished|paused|down|idle|crashing|held",
            "`held`: the role has a holder, but is not a service",
        ),
        Key(
            "is_stopped",
            "yes/no",
            "whether it is stopped while pinned or during a job. `state` is then `starting`",
        ),
        _more("stopping_on", "text?", "where it is still stopping. `state` is then `starting` or `paused`"),
        Key("holders", "[text]", "the holder of each held seat"),
        _more("seats", "count", "the value of `--max`"),
        _SINCE,
        Key("standbys", "[text]?", "the standbys, in failover order"),
        _more("unfit", "texts by name", "why each listed node is not eligible to take over"),
        Key("drained_standbys", "[text]", "drained nodes that would otherwise be eligible standbys"),
        _more("is_up", "yes/no?", "whether a holder has seen it up; null if the holder reports nothing"),
        _more("members", "[text]", "the virtual IPs and units of a managed service"),
        _more("restarts", "count", "the number of restarts on the same node in the last ten minutes"),
        _more("mirror", "mirror?", "the disk that DRBD mirrors, with `--fence disk`"),
        _more("lease_s", "integer?", "the lease of a role that is elected with one, in seconds"),
        _more("lease_left_s", "integer?", "the seconds until its first lease expires"),
    ),
    "mirror": (
        _more("resource", "text", "the name of the DRBD resource"),
        _more("state", "|".join(MirrorState), "the worse of the states that the two DRBD nodes report"),
        _more("percent", "count", "100 if both replicas are up to date, otherwise the progress of a resync"),
        _more("only_copy_on", "text?", "the node with the only up-to-date copy"),
        _more("since", "text?", "since when that node has had the only up-to-date copy"),
    ),
    "work event": (
        Key("seen", "text", "the time of the event"),
        Key("node", "text"),
        Key("text", "text", "what happened"),
    ),
    "pinned seat": (Key("role", "text"), Key("node", "text")),
    "supervisor": (
        Key("role", "text"),
        Key("result", "replaced|not_running|failed", "`replaced`: it runs the installed version"),
        Key("why", "text", "why it was not replaced"),
    ),
    "node's guards": (Key("node", "text"), Key("units", "[text]", "the guarded units")),
    "node's service": (
        _ROLE_NAME,
        Key("node", "text"),
        Key(
            "origin",
            "text",
            "`tie` for `polity service add`, `run` for `polity run`, or `block` for the Python library",
        ),
        Key("members", "[text]", "the virtual IPs and units"),
        Key("lease", "count?", "the lease, in seconds"),
        Key("fence", "text?", "the value of `--fence`, for a managed service"),
        Key("prefer", "text?", "the preferred node"),
        Key(
            "phase",
            "text?",
            "`standby`, `unfit`, `starting`, `up`, `stopping`, `blocked`, `stopped` or `ended`",
        ),
        Key("unfit", "text", "why this node is not eligible to take over"),
    ),
    "move": (
        _ROLE_NAME,
        Key("from", "text", "the previous holder"),
        Key("to", "text", "the target node"),
        Key("is_home", "yes/no", "whether the target is the preferred node"),
    ),
    "job": (
        _ROLE_NAME,
        Key(
            "state",
            "done|running|paused|unknown|failed|cut_off|missed|overrun",
            "`done`: the latest run succeeded. The last four are [errors](status.md#problems)",
        ),
        _more("line", "text?", "the cron schedule"),
        _more("zone", "text?", "the time zone of the schedule"),
        Key("last", "slot?", "the latest run"),
        Key("next", "text?"),
        _more("last_success", "text?", "the time of the last successful run; null if none is known"),
        _more("failures", "count", "attempts that have failed in a row"),
        _more("nodes", "[text]", "the nodes that report a schedule"),
    ),
    "member": (
        _more("node", "text"),
        _more("status", "text", "the status in Serf, or `unknown` if Serf does not list the node"),
        _more("is_voter", "yes/no", "whether the node is on the voter list"),
        _more(
            "has_report",
            "yes/no",
            "whether it sends status reports, without which its disk, clock and failed starts are unknown",
        ),
        _more("version", "text?", "its polity version; null without a report"),
    ),
    "votes": (
        Key("yes", "count", "voters that agreed"),
        Key("no", "count", "voters that reported another holder"),
        Key("required", "count", "the number of votes needed; 0 if the voter list is unknown"),
        Key("population", "count", "the number of voters; 0 if the voter list is unknown"),
    ),
    "live member": (
        Key("name", "text", "the node's name"),
        Key("address", "text", "its IP address, without a port or brackets"),
    ),
    "role": (*_ROLE, _HOLDER_STATUS),
    "seat": (Key("seat", "count", "the seat's number, from 1"), *_ROLE[:3]),
    "given up": _ROLE,
    "tenure": (
        Key("term", "count", _TERM),
        _HOLDER,
        Key("seen", "text", "when the term began, by the voters' clocks"),
        Key("reason", "text", "why this term began"),
        Key("slot", "text?", "the slot used in this term"),
        _more(
            "transferred", "yes/no", "whether the role moved directly between nodes, without becoming vacant"
        ),
        _more("taken_over", "yes/no", "whether that move was an automatic failover"),
        _more("requested_by", "text?", "the node on which a recall or a transfer was requested"),
    ),
    "slot": _SLOT,
    "role's slot": (_ROLE_NAME, *_SLOT),
    "held role": (
        *_ROLE[:3],
        _HOLDER_STATUS,
        _SINCE,
        Key("reason", "text", "why this term began"),
        _WAITING,
        _more(
            "idle",
            "lease_over|no_run?",
            "why [nothing is running](status.md#problems) on the holder",
        ),
        _more("recall", "text?", "the command that frees a stuck role; null for an election with a lease"),
        _more(
            "is_elected", "yes/no", "whether the role has a holder without a lease, as after `polity elect`"
        ),
        _more("is_leaderless", "yes/no", "whether the role is vacant, and had such a holder"),
    ),
    "change": (
        *_ROLE[:3],
        Key(
            "previous_holder",
            "text?",
            "the previous holder",
        ),
        Key("at", "text", "the start time, by the voters' clocks"),
        Key("reason", "text", "why this term began"),
        _more(
            "transferred", "yes/no", "whether the role moved directly between nodes, without becoming vacant"
        ),
    ),
    "enrolled": (
        Key("node", "text"),
        Key("voter", "text"),
    ),
    "electorate": _VOTER_LIST,
    "voter": (
        Key("node", "text"),
        Key("voter", "text"),
        Key("status", "text", "the status in Serf: `alive`, `leaving`, `left`, `failed` or `unknown`"),
        Key("enrolled", "yes/no", "whether the node is on the voter list"),
        _more("answers", "yes/no", "whether the voter answered just now"),
        _more("joins", "yes/no", "the current change adds the voter"),
        _more("leaves", "yes/no", "the current change removes the voter"),
        _more(
            "set_back", "yes/no", "whether its ledger was rolled back, in which case its votes do not count"
        ),
        _more(
            "can_write",
            "yes/no?",
            "whether it can write to its disk, which it needs to vote; null without a report",
        ),
        _more("disk_fault", "text", "why it cannot write"),
    ),
    "zone": (
        Key("zone", "text", "the name from `polity agent --zone NAME`"),
        Key("voters", "[text]", "its nodes on the voter list"),
        Key("spares", "[text]", "its live nodes that can replace a voter"),
    ),
    "size": (
        Key("population", "count"),
        Key("quorum", "count", "the number of votes that a decision needs"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("answer", "count", "how many voters answered just now"),
    ),
    "step": (
        Key(
            "kind",
            "leases|unknown_leases|pinned_node|busy_node|left_out|blocked|mirror|interrupted|lost_holder|"
            "drained",
            "the cause",
        ),
        Key("text", "text", "what to do, and on which node"),
        Key("node", "text?"),
        Key("role", "text?"),
        Key("command", "text?", "the command in that text"),
        Key("wait_s", "count?", "the seconds to wait"),
    ),
    "remembered": (
        _ROLE_NAME,
        _HOLDER,
        Key("term", "count", "the term in the ledger, which a rescue raises"),
        Key("old_term", "count?", "the term before the rescue, 0 if the ledger had none; null with --show"),
        Key(
            "known",
            "confirmed|accepted|promised",
            "`confirmed`: decided; `accepted`: perhaps decided; `promised`: only the name is known",
        ),
        _more("accepted", "text", "the ballot of the newest accepted term: round, proposer, `/fast`"),
        _more("promised", "text", "the highest ballot that the voter has promised"),
    ),
    "finding": (
        Key("check", "text", "the name of the check"),
        Key("level", "ok|warn|FAIL", "only `FAIL` makes `polity doctor` fail"),
        Key("text", "text", "what the check found"),
        Key("advice", "text", "how to fix it"),
    ),
}

_CHANGE = (
    Key("outcome", "changed|unchanged|planned", "`planned` with --dry-run"),
    Key("polity", "text"),
    Key("epoch", "count", "the version of the voter list"),
    Key("before", "size", "the voters before the change"),
    Key("after", "size", "the voters after the change"),
    Key("enrols", "[text]", "nodes that become voters"),
    Key("strikes", "[text]", "nodes that stop being voters"),
    Key("carried", "[text]", "roles carried over to the new voters"),
    _more("rule", "text"),
    _SECONDS,
)
CHANGES = tuple(f"voters {word}" for word in ("add", "remove", "replace", "rule", "sync"))
_RETIRED = Key("retired", "yes/no", "whether the role was retired, because no other node has it")
_UNIT = (
    Key("unit", "text", "the last service, or else the last mount"),
    Key("members", "[text]", "the virtual IPs and units"),
    Key("files", "[text]", "the files that change"),
)

COMMANDS: dict[str, tuple[Key, ...]] = {
    "status": (
        Key(
            "outcome",
            "told|no_quorum|error",
            "`told`: a quorum answered. See `work` for the cluster's health",
        ),
        _WORK,
        _NODES,
        _more("node", "text?"),
        _more("asked", "text"),
        _more("electorate", "electorate?", "the voter list, as `polity voters` reports it"),
    ),
    "drain": (
        Key("outcome", "drained"),
        Key("node", "text"),
        Key("moved", "[text]", "the roles that the node released"),
        _more("warnings", "[text]", "the moved services that could not be confirmed to be up"),
        _SECONDS,
    ),
    "rebalance": (
        Key("outcome", "rebalanced|dry_run|incomplete", "`incomplete`: an error stopped the moves"),
        Key("moves", "[move]", "the moves in order; without `--dry-run`, only those that succeeded"),
        _more(
            "notes",
            "texts by name",
            "why each listed service cannot move, or cannot move to its preferred node",
        ),
        _more("warnings", "[text]", "the moved services that could not be confirmed to be up"),
        _SECONDS,
    ),
    "notify test": (
        Key("outcome", "sent"),
        Key("node", "text"),
        Key("has_heartbeat", "yes/no", "whether the heartbeat's URL was called too"),
        Key("warnings", "[text]", "problems that prevent `polity agent` from sending notifications"),
    ),
    "leave": (
        Key("outcome", "left"),
        Key("node", "text", "the node that has left"),
        Key("released", "[text]", "the elected roles that it released"),
        Key("moved", "[text]", "the services that `--drain` moved"),
        Key("warnings", "[text]", "results of `--drain` that could not be verified"),
        Key("was_voter", "yes/no", "whether it gave up a vote"),
        _SECONDS,
    ),
    "leave --cancel": (
        Key("outcome", "cancelled"),
        Key("node", "text"),
        Key("was_leaving", "yes/no", "whether a leave was undone"),
        _SECONDS,
    ),
    "undrain": (
        Key("outcome", "undrained"),
        Key("node", "text"),
        Key("was_drained", "yes/no", "whether the node was drained before"),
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
        Key("pins", "[pinned seat]", "the pinned seats and their nodes"),
        _more("no_start", "[text]", "the roles whose pin blocks all starts"),
        _more("disk_only", "[text]", "the named roles whose disk is mounted with no service running"),
        _more("warnings", "[text]", "for example, that a service is still running, or is not pinned"),
        _SECONDS,
    ),
    "unpin": (
        Key("outcome", "unpinned|not_pinned", "`not_pinned`: there was no pin to remove"),
        Key("pins", "[pinned seat]", "the pins that were removed"),
        _more("warnings", "[text]", "for example, that a service stays down while its job is running"),
        _SECONDS,
    ),
    "resume": (
        Key("outcome", "resumed"),
        _ROLE_NAME,
        Key("was_paused", "yes/no", "whether the role was paused before"),
        _SECONDS,
    ),
    "elect": (
        _ROLE_NAME,
        Key("outcome", "won|held|lost|no_quorum|unknown", "`held`: the node already held the role"),
        _HOLDER,
        Key("term", "count?", _TERM),
        Key("candidate", "text", "the node that ran the election"),
        Key("previous_holder", "text?", "the node that `--take-over` or `--lease` has replaced"),
        _SEATS,
        *OPERATION,
    ),
    "recall": (
        _ROLE_NAME,
        Key(
            "outcome",
            "recalled|vacant|guard|no_quorum|unknown",
            "`guard`: the holder or the term did not match",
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
            "`guard`: the holder or the term did not match",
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
            "`held`: NODE already held the role. `guard`: the holder or the term did not match",
        ),
        _HOLDER,
        Key("previous_holder", "text?", "the node that lost the role"),
        Key("term", "count?", _TERM),
        _more("warning", "text", "why the service may not start, and which jobs are interrupted"),
        *OPERATION,
    ),
    "run": (
        _ROLE_NAME,
        Key(
            "outcome",
            "ran|lost|not_started",
            "`ran`: the command ran, successfully or not. `lost`: the node lost the role",
        ),
        Key("node", "text?"),
        Key("term", "count?", "the term in which the command ran; null if the role was not acquired"),
        _more("slot", "text?"),
        _more("attempt", "count?", "this node's last attempt for the slot, which the other keys describe"),
        _more("attempts", "[slot]", "the slot's attempts on all nodes, as far as this process observed them"),
        Key("exit_code", "count", "the exit status of `polity run`"),
        Key("given_back", "yes/no", "whether the role was released"),
        Key("reason", "text", "why the command was stopped or not started"),
        _more(
            "stopped_by", "signal|health_check|max_runtime?", "null if the command ended for another reason"
        ),
        _SECONDS,
    ),
    "who": (
        _ROLE_NAME,
        Key("outcome", "held|vacant|no_quorum", "whether any node holds the role"),
        _more("is_paused", "yes/no?", "whether the role is paused; the outcome is then `vacant`"),
        _HOLDER,
        Key("term", "count?", _TERM),
        _SOURCE,
        _more("slot", "text?", "the role's newest slot"),
        _HOLDER_STATUS,
        _more("halt", "text?", "why the holder keeps the role after a failure, with `--keep-on-failure`"),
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
    "roles": (Key("roles", "[role]", "all roles except forgotten ones"), _DRAINED, _SECONDS),
    "members": (Key("members", "[live member]", "the live Serf members, sorted by name"),),
    "log": (
        _ROLE_NAME,
        Key("outcome", "told|vacant", "`vacant`: no node ever held the role"),
        Key("tenures", "[tenure]", "the entries, newest last"),
        _more("events", "[work event]", "events of a service, such as kills, pins and blocks, newest last"),
        Key("missing", "[count]", "terms between the listed ones that no reachable voter has"),
        _more("lacks_early_terms", "yes/no", "whether earlier terms are missing for the same reason"),
        _SOURCE,
        _SECONDS,
    ),
    "slots": (
        _ROLE_NAME,
        Key(
            "outcome",
            "good|bad|none",
            "`good`: the latest run succeeded, or its `fate` is `running`, `paused` or `unknown`",
        ),
        Key("slots", "[slot]", "the entries, newest last"),
        _SECONDS,
    ),
    "watch": (
        _ROLE_NAME,
        Key("term", "count", _TERM),
        _HOLDER,
        Key("previous_term", "count", "the last term reported before; 0 if there was none"),
        Key("seen", "text", "when the node saw the change, with milliseconds"),
        Key("node", "text", "the node that reports the change"),
        Key("polity", "text", "the cluster ID; terms are comparable only within one cluster"),
        *_CONTACT,
    ),
    "voters": (*_VOTER_LIST, _DRAINED, _SECONDS),
    **dict.fromkeys(CHANGES, _CHANGE),
    "voters rescue": (
        Key("outcome", "shown|rescued", "`shown` with `--show`"),
        Key("node", "text"),
        Key("voter", "text", "the ID, which changes with a rescue"),
        Key("polity", "text", "the ID, which changes with a rescue"),
        Key("epoch", "count", "the version of the voter list"),
        Key("quorum", "count", "the number of votes that a decision needs"),
        Key("population", "count"),
        Key("voters", "[enrolled]", "the voter list in the ledger"),
        Key("roles", "[remembered]", "the roles in the ledger"),
        Key("ledger", "text", "the path of the ledger"),
        Key("old_polity", "text?", "the previous cluster ID; null with `--show`"),
        Key("kept", "text?", "the path of the saved ledger; null with `--show`"),
        Key("record", "text?", "the path of the record of the rescue; null with `--show`"),
        Key("sources", "[text]", "the nodes whose ledgers were read"),
        Key("left_out", "[text]", "the live nodes that could not take part in a rescue of `--vote` nodes"),
        Key("pending", "[step]", "what still needs an operator or a wait"),
    ),
    "service add": (
        Key(
            "outcome",
            "running|standing_by|waiting|dry_run",
            "see [Results of add](services.md#results-of-add)",
        ),
        Key("role", "text"),
        *_UNIT,
        Key("interrupts", "yes/no", "whether the change stops resources that are running on this node"),
        Key(
            "adopts", "yes/no", "whether unmanaged resources that were running here keep running under polity"
        ),
        Key("holds", "yes/no", "whether this node was already running the service as its holder"),
        Key("differences", "[text]", "one line for each change to the definition"),
        Key(
            "has_changes", "yes/no", "whether the command writes a file, or starts or reloads the supervisor"
        ),
    ),
    "service reload": (
        Key("outcome", "reloaded|incomplete", "`incomplete`: a supervisor could not be replaced"),
        Key("supervisors", "[supervisor]", "the result for each supervisor"),
    ),
    "service remove": (
        Key(
            "outcome",
            "removed|not_tied|dry_run",
            "`not_tied`: polity does not manage the service on this node",
        ),
        *_UNIT,
        _RETIRED,
        Key("guarded", "yes/no", "the units cannot start here, because another node may have the service"),
    ),
    "service list": (
        Key("services", "[node's service]", "one entry for each service on each node"),
        Key("guarded", "[node's guards]", "the nodes with removed or dropped units that cannot start"),
        Key("silent", "[text]", "nodes without a report"),
    ),
    "clear": (
        Key("outcome", "cleared"),
        _ROLE_NAME,
        Key("cleared", "[text]", "the nodes on which something was cleared"),
        Key("silent", "[text]", "the nodes on which `polity agent` did not answer"),
    ),
    "service accept-loss": (
        Key(
            "outcome",
            "accepted|not_stale",
            "`not_stale`: the service can already start with this node's data",
        ),
        Key("role", "text"),
        Key("node", "text"),
    ),
    "service unblock": (
        Key("outcome", "unblocked|not_blocked", "`not_blocked`: there was nothing to unblock"),
        Key("role", "text"),
        Key("node", "text?", "the node on which the service may still have been running"),
    ),
    "job add": (
        Key(
            "outcome",
            "added|changed|unchanged|dry_run|no_systemd",
            "only releases up to 0.13.0 report `no_systemd`",
        ),
        Key("role", "text"),
        Key("schedule", "text"),
        Key("time_zone", "text"),
        Key("next", "[text]", "the next three run times"),
        Key("argv", "[text]", "the command as it is stored"),
        Key(
            "line", "text", "the `polity job add` command, quoted for a shell, without the values of `--env`"
        ),
        Key("change", "none|extra_run|skipped_run?", "the effect of a changed schedule"),
        Key("differences", "[text]", "one line for each change, without the values of `--env`"),
        Key("files", "[text]", "the files that change"),
        Key("has_changes", "yes/no", "whether the command writes a file, or enables or starts the timer"),
        Key("crontab", "text?", "the job's entry in your crontab, unless a systemd timer starts it"),
    ),
    "job apply": (
        Key("outcome", "applied|dry_run|refused", "`refused`: see `errors`"),
        Key("changed", "yes/no", "whether any job changes"),
        Key("jobs", "[applied job]", "each job"),
        Key("errors", "[text]", "the file's errors"),
    ),
    "job history": (
        Key("runs", "[job runs]", "the entries, newest last"),
        Key("silent", "[text]", "nodes whose records are missing"),
    ),
    "job list": (
        Key("jobs", "[listed job]", "one entry for each distinct definition of a job"),
        Key("silent", "[text]", "nodes whose jobs are not known"),
    ),
    "job logs": (Key("role", "text"), Key("attempts", "[job output]", "the entries, newest last")),
    "job run": (
        Key("outcome", "ran|lost|not_started", "as for [`polity run`](#polity-run)"),
        Key("role", "text"),
        Key("slot", "text?"),
        Key("attempt", "count?", "the attempt number within the slot"),
        Key("exit_code", "count", "the exit status of `polity job run`"),
    ),
    "job remove": (
        Key("outcome", "removed|not_added|dry_run", "`not_added`: this node does not have the job"),
        Key("role", "text"),
        Key("files", "[text]", "the files that change"),
        _RETIRED,
    ),
    "export": (
        Key("roles", "[text]", "the roles that the script sets up"),
        Key("script", "text", "the shell script"),
        Key("not_carried", "[text]", "a sentence for each thing that the script leaves out"),
    ),
    "init": _SETUP,
    "join": _SETUP,
    "protect": (
        Key("outcome", "protected|incomplete|dry_run", "`incomplete`: the token is written; see `error`"),
        Key("node", "text"),
        Key("files", "[text]"),
        _more("restarted", "[text]", "the units"),
        _more("programs", "[text]", "the processes that you must restart"),
        _more("lose_access", "[text]", "the jobs, units and cron entries whose users cannot read the token"),
    ),
    "rotate-key": (
        Key("outcome", "rotated"),
        Key("nodes", "count", "how many use the new key"),
        _more("keyring", "text?", "this node's file with the new key, if it is known"),
    ),
    "found": (
        Key(
            "outcome",
            "founded|already_founded",
            "`already_founded`: the cluster existed, and nothing was changed",
        ),
        Key("polity", "text"),
        Key("epoch", "count", "the version of the voter list"),
        Key("quorum", "count", "the number of votes that a decision needs"),
        Key("population", "count"),
        Key("may_fail", "count", "how many voters may fail while all others answer"),
        Key("voters", "[enrolled]", "the voter list"),
        _more("rule", "text"),
        _HINT,
        _SECONDS,
    ),
    "guard": (
        Key("outcome", "shown|recorded|known|refused|busy", "`known`: the file had this term already"),
        Key("state", "text", "the path of the state file"),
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
        Key("polity", "text?", "the ID of the cluster that the node leaves"),
        Key("roles", "[given up]", "the roles of that cluster"),
        Key("ledger", "text?", "the copy of the ledger"),
        Key("list", "text?", "the file that lists the roles"),
        _more("same", "[text]", "the reachable nodes of that cluster"),
        _more("others", "[text]", "the reachable nodes of another cluster"),
        _HINT,
        _SECONDS,
    ),
    "doctor": (
        Key("outcome", "fit|unfit", "`unfit`: at least one check failed"),
        Key("findings", "[finding]", "the results of the checks"),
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
        Key("ok", "yes/no", "whether the check passed"),
        Key("error", "text", "why the HTTP status is not 200"),
    ),
    "GET /status": (
        _WORK,
        _NODES,
        Key("node", "text?"),
        Key("outcome", "told|no_quorum|error", "as for [`polity status`](#polity-status)"),
        Key("error", "text", "why `outcome` is not `told`"),
        Key("hint", "text"),
        _more("is_unfounded", "yes/no", "whether the cluster has yet to be bootstrapped"),
        Key("asked", "text", "when the agent asked the voters"),
        Key(
            "confirmed",
            "text?",
            "when a quorum confirmed `roles`; null if some of them come from the node's ledger",
        ),
        Key(
            "electorate",
            "electorate?",
            "the voter list, as `polity voters` reports it",
        ),
        _more("overview", "[problem]", "the problems as the page lists them, with similar ones merged"),
        _more("addresses", "texts by name", "the IP addresses of voters and holders"),
        Key(
            "roles",
            "[held role]",
            "the state of each role, except [old vacant ones](cluster.md#old-role-names)",
        ),
        _more("may_omit_roles", "yes/no", "whether there may be such old roles"),
        _more("changes", "[change]", "recent changes of holders, newest first, excluding scheduled runs"),
        _more(
            "slots",
            "[role's slot]",
            "recent scheduled runs, newest first",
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

# Keys that are described once. An object's key refers to one of these unless it has a description of its own.
_COMMON_KEYS = (
    Key("role", "text", "the name of the role"),
    Key("node", "text", "the name of the node"),
    _HOLDER,
    Key("term", "count", _TERM),
    _SINCE,
    _SOURCE,
    _HOLDER_STATUS,
    *_CONTACT,
    _WAITING,
    _SEATS,
    Key("slot", "text", "the time or ID of the scheduled run"),
    Key("schedule", "text", "the cron schedule"),
    Key("time_zone", "text", "the time zone of the schedule"),
    Key("next", "text?", "the next run time"),
    *_UNIT,
    _RETIRED,
    Key("polity", "text", "the cluster ID"),
    Key("voter", "text", "the voter ID"),
    Key("epoch", "count", "the version of the voter list"),
    Key("quorum", "count", "the number of votes that a decision needs"),
    Key("population", "count", "the number of voters"),
    _more("rule", "text", "the quorum rule"),
    _WORK,
    _NODES,
    Key("electorate", "electorate?", "the voter list, as `polity voters` reports it"),
    Key("asked", "text", "when the voters were asked"),
    Key("hint", "text", "what to do next"),
    Key("seconds", "number", "how long the command took"),
)
# Groups of keys that other objects include, with the link that stands for them.
_GROUPS = {
    OPERATION: "the [voting keys](#voting-keys)",
    PARTS["slot"]: "all keys of a [slot](#slot-object)",
    PARTS["electorate"]: "all keys of the [voter list](#electorate-object)",
}
_TYPES = {"text": "string", "yes/no": "bool", "count": "int", "number": "float", "texts by name": "object"}

_HEAD = """\
# Exit codes and JSON

This page describes the output that scripts can rely on. The [glossary](glossary.md) defines the terms.

## Exit codes

{codes}

Codes 7 and 8 need an administrator's attention. After 1, run the command again with `POLITY_DEBUG=1` and
report the bug.

[`polity run`](locks.md#exit-codes) and `polity guard` pass on the exit code of the command that they run.
Each command's `--help` lists the codes that it uses.

Once a command has a result, it exits with the matching code even if it receives a signal or stdout is closed.
A second signal stops it immediately. If it cannot write to stdout, for example to a full disk, it exits with
status 1.

## JSON

With `--json`, a command prints one JSON object on a single line of ASCII. Commands that watch for changes
print one object per change. `polity run` writes its object to the `--report` file, with `reason`
instead of `error` and `hint`.

- Every command's object has a `command` key with the name of the command, or null if none was given.
- If the exit code is not 0, the object also has `error` (what happened), `hint` (what to do) and `exit_code`.
  If the command failed before it had a result, the only other key is `outcome`, with the value `error`.
  `polity leave --drain` adds `"waits_for_jobs": true` if a job or lock is still running.
- Cluster and voter IDs are hexadecimal. Times are in UTC, for example `2026-01-31T12:00:00Z`.
- Explanations, such as `reason`, `error` and `hint`, may be empty.
- Unless stated otherwise, null means that the value is unknown or does not apply.
- Apart from the error cases above, every documented key is always present.
- Later versions may add keys. Keys marked with `*` may also change.
"""

_FOOT = "Generated by `python -m tests.project.docs.json_reference > docs/reference/json.md`."


def document() -> str:
    """Return the text of docs/reference/json.md."""
    codes = table(("Code", "Meaning"), [(str(code), text) for code, text in EXIT_CODES.items()])
    commands = {
        ", ".join(f"polity {command}" for command in COMMANDS if COMMANDS[command] == keys): keys
        for keys in COMMANDS.values()
    }
    parts = [
        _HEAD.format(codes=codes).strip(),
        "### Common keys",
        "Many objects share these keys. Each section lists the ones that apply, and describes the rest.",
        _key_table(_COMMON_KEYS),
        "## Output of each command",
        *_sections(dict(sorted(commands.items()))),
        "### Voting keys",
        "`polity who` also has these keys, unless you use `--cached` or `--max`.",
        _key_list(OPERATION),
        "## Answers of `polity agent` by HTTP",
        *_sections(HTTP),
        "## Nested objects",
        *_sections({f"{name.capitalize()} object": PARTS[name] for name in sorted(PARTS)}),
        _FOOT,
    ]
    return "\n\n".join(parts) + "\n"


def _sections(groups: dict[str, tuple[Key, ...]]) -> Iterator[str]:
    for title, keys in groups.items():
        yield f"### {title}"
        included = [group for group in _GROUPS if set(group) < set(keys)]
        rest = [key for key in keys if not any(key in group for group in included)]
        mentions = [mention for key in rest if (mention := _mention(key))]
        mentions += [_GROUPS[group] for group in included]
        own = tuple(key for key in rest if not _mention(key))
        if mentions:
            yield fill(f"Keys: {', '.join(mentions)}{', and:' if own else '.'}")
        if own:
            yield _key_list(own)


def _mention(key: Key) -> str:
    """Return the entry for a common or constant key, or "" for a key that needs its own description."""
    if key.name == "outcome" and "|" not in key.kind:
        return f"`outcome` (always `{key.kind}`)"
    for common in _COMMON_KEYS:
        if key.name == common.name and key.meaning in ("", common.meaning):
            if key.kind == common.kind:
                return _name_of(key)
            if key.kind == f"{common.kind}?":
                return f"{_name_of(key)} (or null)"
    return ""


def _name_of(key: Key) -> str:
    return f"`{key.name}`" if key.fixed else f"`{key.name}`\\*"


def _key_table(keys: tuple[Key, ...]) -> str:
    return table(("Key", "Type", "Description"), _described(keys))


def _key_list(keys: tuple[Key, ...]) -> str:
    return "\n".join(
        f"- {name} ({kind}). {meaning[0].upper()}{meaning[1:]}." for name, kind, meaning in _described(keys)
    )


def _described(keys: tuple[Key, ...]) -> list[tuple[str, str, str]]:
    """Return the name, type and description of each key, in Markdown."""
    if missing := [key.name for key in keys if not key.meaning]:
        raise ValueError(f"these keys need a description: {', '.join(missing)}")
    return [(_name_of(key), _type_of(key.kind), key.meaning) for key in keys]


def _type_of(kind: str) -> str:
    """Describe a kind in Markdown, with a link if it is a nested object."""
    if kind.endswith("?"):
        return f"{_type_of(kind[:-1])} or null"
    if kind.startswith("["):
        return f"list of {_type_of(kind[1:-1])}"
    if kind in PARTS:
        anchor = kind.replace("'", "").replace(" ", "-")
        return f"[{kind}](#{anchor}-object)"
    return _TYPES.get(kind) or ", ".join(f"`{value}`" for value in kind.split("|"))


if __name__ == "__main__":
    print(document(), end="")
