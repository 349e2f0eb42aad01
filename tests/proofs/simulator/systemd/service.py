"""A service and its main process, after systemd's service.c."""

from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from os import CLD_EXITED, CLD_KILLED
from signal import SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGTERM, Signals
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from tests.proofs.simulator.systemd.unit import DEFAULT_TIMEOUT_S, MOMENT_S, Unit

if TYPE_CHECKING:
    from tests.proofs.simulator.systemd.manager import Systemd

_CLEAN_SIGNALS = (SIGHUP, SIGINT, SIGTERM, SIGPIPE)
_DEFAULT_RESTART_S = 0.1
"""DefaultRestartSec=."""


class External(NamedTuple):
    """A main process that the caller simulates. It ends through `Service.exit`, or by any signal but TERM."""

    spawn: Callable[[], object]
    send_signal: Callable[[int], object]


class Service(Unit):
    """With Type=simple or exec it is active at once, so `start_s` only says when a failing start ends."""

    ACTIVE_STATES: ClassVar = {
        "dead": "inactive",
        "start": "activating",
        "running": "active",
        "exited": "active",
        "stop-sigterm": "deactivating",
        "stop-watchdog": "deactivating",
        "stop-sigkill": "deactivating",
        "stop-post": "deactivating",
        "failed": "failed",
        "auto-restart": "activating",
    }

    def __init__(self, systemd: Systemd, name: str, texts: Sequence[str]) -> None:
        super().__init__(systemd, name, texts)
        self.warm_up_s = 0.0
        """How long the service is active before it answers. A change counts from the next start."""
        self.is_unhealthy = False
        self.external: External | None = None
        self.stop_post: Callable[[Callable[[], None]], object] | None = None
        """Stands for ExecStopPost=. It gets a function to call when it is done."""
        self.other_properties: dict[str, str] = {}
        """Those that `systemctl show` prints, and that mean nothing to the model."""

        self.main_pid = 0
        self.status_text = ""
        self.watchdog_at_s = inf
        self.times_us.update(ExecMainStart=0, ExecMainExit=0)
        self._watchdog_s = inf
        self._warm_at_s = inf
        self._main_code = 0
        self._main_status = 0
        self._restarts = 0
        self._is_restarting_itself = False
        self._was_asked_to_stop = False

    @property
    def type(self) -> str:
        return self.settings.last("Type", "simple")

    @property
    def control_group(self) -> str:
        return f"/system.slice/{self.name}"

    @property
    def answers(self) -> bool:
        """Whether a health check would pass now."""
        return self.is_active and not self.is_unhealthy and self._systemd.now() >= self._warm_at_s

    # What the process does, and what is done to it

    def exit(self, status: int = 1) -> None:
        """End the main process now, if there is one."""
        self._reap(self.main_pid, CLD_EXITED, status)

    def kill(self, number: int = SIGKILL) -> None:
        """Signal the main process, if there is one. TERM takes `stop_s`."""
        if not self.main_pid:
            return
        end = partial(self._reap, self.main_pid, CLD_KILLED, int(number))
        if number != SIGTERM:
            self._systemd.call_later(MOMENT_S, end)
        elif self.external is None:
            self._systemd.call_later(self.stop_s, end)
        if self.external is not None:
            self.external.send_signal(number)

    def notify(self, message: str) -> None:
        """Take a message of sd_notify(3)."""
        for line in message.splitlines():
            match line.split("=", 1):
                case ["STATUS", text]:
                    self.status_text = text
                case ["READY", "1"] if self.sub_state == "start":
                    self._become_active("running")
                case ["WATCHDOG_USEC", period_us]:
                    self._watchdog_s = int(period_us) / 1e6 or inf
                    self._reset_watchdog()
                case ["WATCHDOG", "1"]:
                    self._reset_watchdog()

    # What systemd does

    def start(self) -> None:
        if not self._is_restarting_itself:
            self._restarts = 0
        self._is_restarting_itself = False
        self._was_asked_to_stop = False
        self._watchdog_s = inf
        self.result = "success"
        self.status_text = ""
        self.starts += 1
        self._spawn()

    def stop(self) -> None:
        self._was_asked_to_stop = True
        if self.sub_state == "auto-restart":
            self._enter("dead")
        elif self.sub_state == "exited":
            self._clean_up()
        elif self.active_state != "deactivating":
            self._terminate("stop-sigterm", SIGTERM)

    def reset_failed(self) -> None:
        self._restarts = 0
        super().reset_failed()

    def properties(self) -> dict[str, str]:
        has_processes = self.main_pid or self.sub_state == "stop-post"
        return super().properties() | {
            "Type": self.type,
            "RemainAfterExit": self.settings.last("RemainAfterExit", "no"),
            "MainPID": str(self.main_pid),
            "ControlGroup": self.control_group if has_processes else "",
            "NRestarts": str(self._restarts),
            "ExecMainCode": str(self._main_code),
            "ExecMainStatus": str(self._main_status),
            "StatusText": self.status_text,
            "TimeoutStopUSec": self.settings.last("TimeoutStopSec", "1min 30s"),
            **self.other_properties,
        }

    def _enter(self, sub_state: str) -> None:
        if sub_state != "running":
            self.watchdog_at_s = inf
        super()._enter(sub_state)

    def _spawn(self) -> None:
        self.main_pid = self._systemd.new_pid()
        self._main_code = 0
        self._main_status = 0
        self._stamp("ExecMainStart")
        self.times_us["ExecMainExit"] = 0
        if self.type in ("simple", "exec"):
            self._become_active("running")
        else:
            self._enter("start")
            default_s = inf if self.type == "oneshot" else DEFAULT_TIMEOUT_S
            self._after(self.settings.seconds("TimeoutStartSec", default_s), self._time_out)
        if self.external is not None:
            self.external.spawn()
        elif self.fails_to_start:
            self._after(self.start_s, self.exit)
        elif self.type == "oneshot":
            self._after(self.start_s, partial(self.exit, 0))
        elif self.sub_state == "start":
            self._after(self.start_s, partial(self.notify, "READY=1"))

    def _become_active(self, sub_state: str) -> None:
        self._warm_at_s = self._systemd.now() + self.warm_up_s
        self._enter(sub_state)

    def _terminate(self, sub_state: str, number: int) -> None:
        self._enter(sub_state)
        self._limit_stop()
        self.kill(number)

    def _limit_stop(self) -> None:
        self._after(self.settings.seconds("TimeoutStopSec", DEFAULT_TIMEOUT_S), self._time_out)

    def _time_out(self) -> None:
        self._note_result("timeout")
        if self.sub_state == "start":
            self._terminate("stop-sigterm", SIGTERM)
        elif self.sub_state == "stop-post":
            self._end_run()
        else:
            self._terminate("stop-sigkill", SIGKILL)

    def _reset_watchdog(self) -> None:
        self.watchdog_at_s = self._systemd.now() + self._watchdog_s
        self._after(self._watchdog_s, partial(self._expire_watchdog, self.watchdog_at_s))

    def _expire_watchdog(self, due_s: float) -> None:
        if due_s == self.watchdog_at_s and self.main_pid:
            self._note_result("watchdog")
            self._terminate("stop-watchdog", Signals[self.settings.last("WatchdogSignal", "SIGABRT")])

    def _reap(self, pid: int, code: int, status: int) -> None:
        if not pid or pid != self.main_pid:
            return
        self.main_pid = 0
        self._main_code = code
        self._main_status = status
        self._stamp("ExecMainExit")
        self._note_result(self._result_of_main())
        remains = self.settings.last("RemainAfterExit") == "yes"
        if remains and self.result == "success" and self.active_state != "deactivating":
            self._become_active("exited")
        else:
            self._clean_up()

    def _result_of_main(self) -> str:
        is_daemon = self.type != "oneshot"
        if self._main_code == CLD_EXITED and self._main_status:
            return "exit-code"
        if self._main_code == CLD_KILLED and not (is_daemon and self._main_status in _CLEAN_SIGNALS):
            return "signal"
        return "protocol" if is_daemon and self.sub_state == "start" else "success"

    def _clean_up(self) -> None:
        if self.stop_post is None:
            self._end_run()
            return
        self._enter("stop-post")
        self._limit_stop()
        self.stop_post(partial(self._end_stop_post, self.starts))

    def _end_stop_post(self, run: int) -> None:
        if run == self.starts and self.sub_state == "stop-post":
            self._end_run()

    def _end_run(self) -> None:
        shall_restart = self._shall_restart()
        self._go_down()  # also before a restart, so jobs end and bound units stop
        if shall_restart:
            self._enter("auto-restart")
            self._after(self.settings.seconds("RestartSec", _DEFAULT_RESTART_S), self._restart)

    def _shall_restart(self) -> bool:
        if self._was_asked_to_stop or self._is_stop_queued():
            return False
        policy = self.settings.last("Restart")
        return policy == "always" or (policy == "on-failure" and self.result != "success")

    def _is_stop_queued(self) -> bool:
        return self.job is not None and self.job.kind == "stop"

    def _restart(self) -> None:
        if not self._is_stop_queued():
            self._restarts += 1
            self._is_restarting_itself = True
            self._systemd.jobs.add_if_possible(self, "restart")
