"""What systemd does with the units of `cast.py`.

A line has a step, and after a colon some facts of `Stage.look` that then hold. A step is the words for
`systemctl`, or one of these with a unit:

- hold-start, hold-stop: its starts or stops take until `release`.
- break: its starts fail. exit: its process ends with 0. miss-watchdog: it sets a timer, which runs out.
- forbid: the permit goes. occupy: a file on the mount is open until `vacate`. mount, umount: by hand.
"""


class Scenario:
    """`extras` are further settings of units, and begin in the section [Unit]."""

    def __init__(self, *lines: str, **extras: str) -> None:
        self.extras = extras
        self.steps: list[tuple[str, dict[str, str]]] = []
        for line in lines:
            step, _, facts = line.partition(":")
            self.steps.append((step, dict(fact.split("=") for fact in facts.split())))


_MOUNTED = "start supervisor disk: supervisor=running disk=mounted"
_UP = "start supervisor disk web: supervisor=running disk=mounted web=running"
_CRASH = "kill --signal=KILL web: web=auto-restart web.Result=signal"

_STARTS_AND_STOPS = {
    "conditions skip a start": Scenario(
        "start web: supervisor=running disk=dead web=dead web.ConditionResult=no",
        "start disk web: web=running",
        "forbid web",
        "start web: web=running web.ConditionResult=yes",
        "restart web: web=dead web.ConditionResult=no",
    ),
    "jobs meet a slow start": Scenario(
        _MOUNTED,
        "hold-start web",
        "start web: web=start+start web.job=running",
        "start web: web=start+start",
        "stop --job-mode=fail web: refused=yes",
        "restart web: web=start+start",
        "stop web: web=dead web.Result=success",
        "start web",
        "forbid web",
        "release web: web=running",
    ),
    "jobs meet a slow stop": Scenario(
        _UP,
        "hold-stop web",
        "restart web: web=stop-sigterm+restart",
        "start web: web=stop-sigterm+restart",
        "stop web: web=stop-sigterm+stop",
        "start web: web=stop-sigterm+start web.job=waiting",
        "release web: web=running",
    ),
    "a forbidden start takes the job of a stop away": Scenario(
        _UP,
        "hold-stop web",
        "stop web",
        "forbid web",
        "start web: web=stop-sigterm",
        "release web: web=dead",
    ),
    "a start hangs": Scenario(
        _MOUNTED,
        "hold-start web",
        "start web: web=auto-restart web.Result=timeout",
        web="[Service]\nTimeoutStartSec=0.1",
    ),
    "a stop hangs": Scenario(
        "start other",
        "hold-stop other",
        "stop other: other=failed other.Result=timeout other.ExecMainStatus=9",
        "reset-failed other: other=dead other.Result=success",
        other="[Service]\nTimeoutStopSec=0.1",
    ),
    "a start fails": Scenario(
        _MOUNTED,
        "break web",
        "start web: web=auto-restart web.Result=exit-code",
        "stop web: web=dead web.Result=exit-code",
    ),
    "a start after a crash waits for ever": Scenario(
        _UP,
        _CRASH,
        "start web: web=auto-restart+start web.job=waiting",
        "restart --job-mode=fail web: web=running",
        "exit web: web=auto-restart web.Result=success",
        "forbid web",
        "start web: web=auto-restart+start",
        "stop web: web=dead",
    ),
    "a oneshot remains": Scenario(
        "start other: other=exited",
        "stop other: other=dead",
        "hold-start other",
        "start other: other=start+start",
        "stop other: other=failed other.Result=signal",
        other="[Service]\nType=oneshot\nRemainAfterExit=yes",
    ),
}

_MOUNTS = {
    "a service follows the jobs of its mount": Scenario(
        _UP,
        "restart disk: disk=mounted web=running web.ActiveEnter.disk=later",
        "stop disk: disk=dead web=dead web.ActiveExit.disk=earlier",
        "start disk: web=dead",
        "restart disk: web=dead",
    ),
    "a person unmounts and mounts": Scenario(
        _UP,
        "umount disk: disk=dead web=dead web.Result=success web.ActiveExit.disk=later",
        "forbid disk",
        "start disk: disk=dead",
        "mount disk: disk=mounted web=dead",
    ),
    "a mount goes under a starting service": Scenario(
        _MOUNTED,
        "hold-start web",
        "start web",
        "umount disk: web=dead",
        "start disk web: web=start+start",
        "stop disk: disk=dead web=dead",
    ),
    "a mount restarts under a starting service": Scenario(
        _MOUNTED,
        "hold-start web",
        "start web",
        "hold-start disk",
        "restart disk: disk=mounting+start web=dead+start",
    ),
    "a mount goes under a crashed service": Scenario(
        _UP,
        _CRASH,
        "restart disk: web=running",
        _CRASH,
        "umount disk: web=dead web.Result=signal",
    ),
    "a start meets the stop of the mount": Scenario(
        _UP,
        "hold-stop web",
        "stop disk: disk=mounted+stop web=stop-sigterm+stop",
        "start web: disk=dead web=stop-sigterm",
        "release web: web=dead",
    ),
    "a start cancels a stop that waits for a follower": Scenario(
        _UP,
        "start other",
        "hold-stop other",
        "stop disk: disk=mounted+stop web=running+stop other=stop-sigterm+stop",
        "start web: disk=dead web=running+start",
        "release other: disk=dead web=running",
        other="BindsTo={web}\nAfter={web}",
    ),
    "a start cancels the stop that follows an umount": Scenario(
        _UP,
        "start other",
        "hold-stop other",
        "umount disk: web=running+stop",
        "start web",
        "release other: disk=dead web=running",
        other="BindsTo={web}\nAfter={web}",
    ),
    "a mount is slow": Scenario(
        "hold-start disk",
        "start disk web: disk=mounting+start web=dead+start",
        "release disk: web=running",
        "hold-stop disk",
        "stop disk: disk=unmounting+stop web=dead",
        "start disk: disk=unmounting+start",
        "release disk: disk=mounted",
    ),
    "a mount is stopped half-way, and fails": Scenario(
        "hold-start disk",
        "start disk",
        "stop disk: disk=failed disk.Result=signal",
        "release disk",
        "break disk",
        "start disk web: disk=failed disk.Result=exit-code web=dead",
    ),
    "a mount hangs": Scenario(
        "hold-start disk",
        "start disk: disk=failed disk.Result=timeout",
        disk="[Mount]\nTimeoutSec=0.1",
    ),
    "a mount is busy": Scenario(
        _UP,
        "occupy disk",
        "restart disk: disk=mounted disk.Result=exit-code web=running",
        "stop disk: disk=mounted disk.Result=exit-code web=dead",
        "vacate disk",
        "stop disk: disk=failed disk.Result=exit-code",
        "start disk",
        "occupy disk",
        "stop disk",
        "umount disk: disk=failed",
        "mount disk: disk=mounted",
    ),
    "a service asks for its mount": Scenario(
        "start other: disk=mounted other=running",
        "umount disk: other=running",
        "forbid disk",
        "restart other: disk=dead other=running",
        other="RequiresMountsFor={point}/data",
    ),
}

_NEIGHBOURS = {
    "a follower goes with its leader": Scenario(
        f"{_UP} other=running",
        "restart web: other=running",
        "kill --signal=KILL other: other=running other.NRestarts=1",
        f"{_CRASH} other=dead",
        "restart web: other=running other.NRestarts=0",
        "hold-stop other",
        "stop web: web=running+stop",
        "stop --job-mode=ignore-dependencies web: web=dead other=stop-sigterm+stop",
        web="Wants={other}",
        other="BindsTo={web}\nAfter={web}\n[Service]\nRestart=always",
    ),
    "a service crashes while its job waits": Scenario(
        f"{_UP} other=running",
        "hold-stop other",
        "restart web: web=running+restart",
        "kill --signal=KILL web: web=auto-restart+start",
        "release other: web=auto-restart+start",
        "restart web: web=running other=running",
        "hold-stop other",
        "stop web",
        "kill --signal=KILL web: web=failed",
        web="Wants={other}",
        other="BindsTo={web}\nAfter={web}",
    ),
    "a service requires another": Scenario(
        f"{_UP} other=running",
        "restart other: web=running",
        "kill --signal=KILL other: other=failed web=running",
        "stop other: web=dead",
        "break other",
        "start web: other=failed web=dead",
        web="Requires={other}\nAfter={other}",
    ),
    "a service is bound to another": Scenario(
        _UP,
        "stop other: web=dead web.ActiveExit.other=earlier",
        "start web",
        "kill --signal=KILL other: web=dead web.ActiveExit.other=later",
        web="BindsTo={other}\nAfter={other}",
    ),
    "the supervisor misses its watchdog": Scenario(
        _UP,
        "hold-stop web",
        "miss-watchdog supervisor: supervisor=auto-restart+restart supervisor.Result=watchdog",
        "release web: supervisor=running disk=mounted web=dead",
    ),
    "the supervisor stops after its service": Scenario(
        _UP,
        "restart supervisor: web=running",
        "hold-stop web",
        "stop supervisor: supervisor=running+stop",
        "start web: supervisor=running web=stop-sigterm+start",
        "stop --job-mode=replace-irreversibly supervisor",
        "start web: refused=yes",
        "release web: supervisor=dead disk=mounted web=dead",
    ),
}

SCENARIOS = _STARTS_AND_STOPS | _MOUNTS | _NEIGHBOURS
