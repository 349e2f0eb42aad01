"""Defines the kinds of problem that `polity status` can show.

Programs match these values, so they must not change. To add a kind:

1. Add its name here.
2. Write a rule that yields it in the `*_problems.py` module for its subject. Add it to that module's
   `_RULES`, or call it from its `evaluate_*` function. Kind, role and node identify a problem, so yield each
   combination only once.
3. If it is just another phase of an outage that already has a kind, add it to `notify/subjects.py`. If it is
   an error of a role that appears in only one node's report, add it to `_ERRORS_OF_ONE_NODE` in
   `notify/tracker.py`. Otherwise it would be announced as resolved when that node stops reporting.
4. List it in docs/reference/status.md, and give it a section in docs/operations/troubleshooting.md.

The status page, the metrics, `polity doctor` and the notifications then show it automatically.
"""

from enum import StrEnum


class ProblemKind(StrEnum):
    # Services: `service_problems.py`, `lease_problems.py` and `supervisor_problems.py`
    BLOCKED = "blocked"
    CRASHING = "crashing"
    DOWN = "down"
    NO_STANDBY = "no_standby"
    VACANT_SEAT = "vacant_seat"
    STRAY = "stray"
    WITHOUT_MOUNT = "without_mount"
    NOT_UP = "not_up"
    SLOW_START = "slow_start"
    FLAPPING = "flapping"
    LONG_PIN = "long_pin"
    PINNED_DOWN = "pinned_down"
    RESTARTED = "restarted"
    OLD_SUPERVISOR = "old_supervisor"

    # Services on a mirrored disk: `mirror_problems.py`
    DEGRADED_MIRROR = "degraded_mirror"

    # Jobs: `job_problems.py`, `schedules.py` and `jobs_with_services.py`
    FAILED = "failed"
    CUT_OFF = "cut_off"
    MISSED = "missed"
    OVERRUN = "overrun"
    FUTURE_SLOT = "future_slot"
    ONE_NODE = "one_node"
    UNKNOWN_RESULT = "unknown_result"
    CHILDREN_ENDED = "children_ended"
    UNKNOWN_SCHEDULE = "unknown_schedule"
    APART = "apart"

    # Services and jobs alike: their files above, and `definition_problems.py`
    UNFIT = "unfit"
    DIFFERS = "differs"

    # The holders of all roles: `holder_problems.py`
    IDLE = "idle"
    HOLDER_GONE = "holder_gone"
    SUSPENDED = "suspended"
    HALTED = "halted"

    # Elected roles: `elections.py`
    LEASE_EXPIRED = "lease_expired"
    LONG_LEASE = "long_lease"
    HOLDER_SILENT = "holder_silent"

    # All roles at once: `shared_lease.py`
    SHARED_LEASE = "shared_lease"

    # What `polity service add` has set up: `setup_problems.py`
    UNGUARDED = "unguarded"
    DOUBLE_MOUNT = "double_mount"
    FLAWED_TIE = "flawed_tie"
    DATA_UNWRITABLE = "data_unwritable"
    DATA_LOW_SPACE = "data_low_space"
    DIFFERENT_IDS = "different_ids"
    TWO_ROLES = "two_roles"
    HIDDEN_JOB = "hidden_job"

    # Nodes and voters: `node_problems.py`
    CANNOT_WRITE = "cannot_write"
    LOW_DISK = "low_disk"
    BAD_CONFIG = "bad_config"
    CANNOT_NOTIFY = "cannot_notify"
    NO_TOKEN = "no_token"
    CLOCK = "clock"
    NO_SPARE = "no_spare"
    NO_WRITES = "no_writes"
    STALE_NODE = "stale_node"

    # Drains, leaves and pauses: `maintenance_problems.py`
    LONG_DRAIN = "long_drain"
    LONG_LEAVE = "long_leave"
    LONG_PAUSE = "long_pause"
