"""A model of systemd 252 in virtual time, which takes the place of the program `systemctl`.

    systemd = Systemd(now, call_at, exists)    # one for each boot; it calls `call_at(at_s, act)`
    disk = systemd.add_mount("srv.mount", "[Mount]\\nWhere=/srv", drop_in)
    web = systemd.add_service("web.service", "[Service]\\nType=notify", drop_in)
    web.start_s = 20
    systemd.run("systemctl", "start", "--no-block", "web.service")

The texts of the units say what systemd does. Attributes say what their programs do, and may change at any
time. A duration of `inf` hangs until the unit's time-out.

- `Systemd`: `run` replaces `system.systemd.run`, and the object itself replaces `systemd_signals.listener`.
  `submit` returns the jobs of a start, stop or restart. Each of `on_change` is called with a unit whose
  state, process or mount has changed. Also `units`, `reload`, `is_mount_point` and `power_off`.
- Each unit: `start_s`, `stop_s`, `fails_to_start`; `active_state`, `sub_state`, `result`, `job`, `starts`.
- `Service`: `warm_up_s`, `is_unhealthy`, `answers`; `main_pid`, `control_group`, `exit`, `kill`. For a
  process that the caller simulates: `external`, `notify`, `watchdog_at_s`, `stop_post`.
- `Mount`: `is_busy`, `is_mounted`, `mount_by_hand`, `unmount_by_hand`.

Left out: sockets, targets, reloads of services, start limits, ExecStop=, all processes but the main one, and
that systemd forgets an inactive unit to which no other refers. `comparison/` holds the rest against systemd.
"""

from tests.proofs.simulator.systemd.jobs import Job
from tests.proofs.simulator.systemd.manager import Systemd
from tests.proofs.simulator.systemd.mount import Mount
from tests.proofs.simulator.systemd.service import External, Service
from tests.proofs.simulator.systemd.unit import Unit

__all__ = ["External", "Job", "Mount", "Service", "Systemd", "Unit"]
