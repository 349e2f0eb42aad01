"""Sets up a recipe by the commands on its page, and judges each event that happens to it."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.real.hosts import recipe_pages
from tests.real.machines.checkers import Client, Lookout, check_file_system
from tests.real.machines.guest import WEB_PORT
from tests.real.machines.site import WAIT_LIMIT_S, Machine, Site, until

# The machines reach no registry, so they make the image that the recipe leaves to its reader.
_IMPORT_IMAGE = f"""
mkdir -p web; cp /bin/busybox web/
echo 'trap exit TERM; /busybox httpd -f -p 0.0.0.0:{WEB_PORT} & wait' >web/serve
tar -cC web . | $engine import --change 'CMD ["/busybox", "sh", "/serve"]' - localhost/web
"""


class MachineScenario:
    """`holder` and `standby` are the machines as they were before the event."""

    page: str
    role: str
    unit: str
    work: str
    holder: Machine
    standby: Machine

    def __init__(self, site: Site, lookout: Lookout, lease_s: int) -> None:
        self.site, self.lookout, self.lease_s = site, lookout, lease_s
        self.may_be_reset = False
        self._may_overlap = False
        self._began = 0.0
        self._seen: list[str] = []

    def set_up(self) -> None:
        raise NotImplementedError

    def section(self, heading: str) -> str:
        return recipe_pages.text(self.page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]

    def follow(self, heading: str, machine: Machine) -> None:
        """Types the lines under a heading whose prompts name the machine."""
        lines = re.findall(rf"^\S*{machine.name}\S* # (.+)$", self.section(heading), re.MULTILINE)
        assert lines, f"{self.page} has no commands under {heading!r}"
        for line in lines:
            line = self.adapted(line)
            is_add = line.startswith("polity service add")
            machine.do(f"{line} --lease {self.lease_s} --timeout 30 --never-paused" if is_add else line)
        machine.do("sync")

    def adapted(self, line: str) -> str:
        return line

    def evaluate(self, event: Callable[[MachineScenario], None]) -> str:
        """Causes the event, repairs the machines, and returns what was seen."""
        self.site.note(f"event: {event.__name__}")
        self.may_be_reset, self._seen = False, []
        self.start_clock()
        event(self)
        for machine in self.site.machines:
            self.check()
            machine.mend_cable()
            if not machine.is_on:
                machine.switch_on()
        self.may_be_reset = False
        self.settle()
        return ", ".join(self._seen)

    def settle(self) -> None:
        """Waits until one machine works, and the other stands by."""

        def is_settled() -> bool:
            if not any(map(self.has_work, self.site.machines)):
                return False
            who = json.loads(self.site.try_polity(f"who {self.role} --json").stdout)
            self.standby, self.holder = sorted(self.site.machines, key=self.has_work)
            as_seen = (who.get("holder"), who.get("waiting")) == (self.holder.name, [self.standby.name])
            return as_seen and self.has_work(self.holder)

        self.wait(is_settled, "a holder and a standby", every_s=3)
        self.check_fence()

    def check_fence(self) -> None:
        """Checks that only the holder has armed its watchdog. A trial of another fence overrides this."""
        armed = self.armed_devices(self.holder)
        assert armed in (["i6300ESB timer"], ["Software Watchdog"]), f"the holder has armed {armed}"
        assert not self.armed_devices(self.standby), "the standby's watchdog is armed"

    def check(self) -> None:
        assert self.lookout.thread.is_alive(), "the lookout has failed"
        assert self._may_overlap or not self.lookout.on_both, (
            f"on both machines: {sorted(self.lookout.on_both)}"
        )
        for machine in self.site.machines:
            is_excused = self.may_be_reset and machine is self.holder
            assert is_excused or not machine.was_reset, f"{machine.name} was reset without need"

    @contextmanager
    def overlapping(self) -> Iterator[None]:
        """Allows the work on both machines, as after a pause."""
        self._may_overlap = True
        try:
            yield
            self.wait(lambda: not all(self.lookout.work.values()), "the lookout to see the stop")
        finally:
            self.lookout.on_both.clear()
            self._may_overlap = False

    def status(self) -> str:
        return self.site.try_polity("status --all").stdout

    def has_work(self, machine: Machine) -> bool:
        return self.work in self.lookout.work[machine]

    def armed_devices(self, machine: Machine) -> list[str]:
        script = "for at in /sys/class/watchdog/*; do grep -qx inactive $at/state || cat $at/identity; done"
        return machine.do(script).splitlines()

    def server(self) -> str:
        return self.holder.do(f"systemctl show --property=MainPID {self.unit}")

    def start_clock(self) -> None:
        self._began = time.monotonic()

    def wait(self, condition: Callable[[], object], what: str, every_s: float = 1) -> None:
        def holds() -> object:
            self.check()
            return condition()

        until(holds, what, every_s)

    def watch(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(1)
            self.check()

    def expect(self, what: str, condition: Callable[[], object]) -> None:
        """Waits, and notes the time for the report."""
        self.wait(condition, what)
        self.report(f"{what} after {time.monotonic() - self._began:.0f} s")

    def report(self, text: str) -> None:
        self._seen.append(text)

    def expect_status(self, words: str) -> None:
        self.wait(lambda: words in self.status(), f"the status to say {words!r}", every_s=5)

    def expect_stop(self) -> None:
        self.expect("stop", lambda: (seen := self.holder.look()) and not seen["work"])

    def expect_reset(self) -> None:
        self.may_be_reset = True
        self.expect("reset", lambda: self.holder.was_reset)

    def expect_take_over(self) -> None:
        self.expect("take-over", lambda: self.has_work(self.standby))

    def expect_start(self) -> None:
        self.expect("start", lambda: any(map(self.has_work, self.site.machines)))

    def transfer(self) -> None:
        (line,) = recipe_pages.commands(self.page, "Move it")
        self.site.polity(line.removeprefix("polity ").replace("db2", self.standby.name))

    def remove(self, machine: Machine) -> None:
        machine.do(f"polity service remove {self.role}; sync")

    def finish(self) -> str:
        self.site.polity(f"pause {self.role} --timeout {WAIT_LIMIT_S}")
        for machine in self.site.machines:
            assert not until(machine.look, machine.name)["work"], f"{machine.name} works during a pause"
        self.site.on_both(self.remove)
        self.site.on_both(self.remove)  # frees the units of the machine that was first
        self.site.polity(f"resume {self.role}")
        self.check()
        return "never on both machines"


class PostgreSQL(MachineScenario):
    page, role, unit, work = "postgresql", "db", "postgresql@15-main", "disk"
    starts_at_boot = True
    """As Debian's package has it, and the image has not."""

    def set_up(self) -> None:
        for machine in self.site.machines:
            self.install(machine)
        self.start_client()

    def install(self, machine: Machine) -> None:
        machine.do("cd /var/lib; test ! -d postgresql-15.old || mv postgresql-15.old postgresql/15")
        verb = "enable" if self.starts_at_boot else "disable"
        machine.do(f"SYSTEMCTL_SKIP_SYSV=1 systemctl {verb} --no-reload postgresql")
        self.follow("Check the watchdog", machine)
        self.follow("Set it up", machine)

    def start_client(self) -> None:
        super().settle()
        self.holder.do("until /usr/lib/postgresql/15/bin/pg_isready --quiet; do sleep 5; done")
        self.client = Client(self.site, self.holder)
        self.client.wait_for_commits()

    def settle(self) -> None:
        self.client.wait_for_commits()
        super().settle()
        self.client.wait_for_commits()  # the role may have moved meanwhile
        self.client.check(self.holder)

    def remove(self, machine: Machine) -> None:
        self.follow("Remove it", machine)

    def finish(self) -> str:
        verdict = super().finish()
        self.client.close()
        self.check_disk()
        return f"{verdict}, none of {len(self.client.confirmed())} commits lost, e2fsck finds nothing"

    def check_disk(self) -> None:
        check_file_system(self.site.shared)


class LVM(PostgreSQL):
    """The same recipe on a logical volume, with the manual's sample as its first member."""

    starts_at_boot = False

    def __init__(self, site: Site, lookout: Lookout, lease_s: int) -> None:
        # Under emulation, the three stops need up to 20 s, and a node without a quorum has 0.3 of its lease.
        super().__init__(site, lookout, 3 * lease_s // 2)

    def set_up(self) -> None:
        for machine in self.site.machines:
            machine.do("cp /usr/share/polity/docs/samples/volume-group@.service /etc/systemd/system/")
        self.site.machines[0].do(
            """wipefs --all /dev/vdb; vgcreate shared /dev/vdb; vgchange --setautoactivation n shared
            lvcreate --yes --extents 100%FREE --name data shared"""
        )
        super().set_up()

    def adapted(self, line: str) -> str:
        line = line.replace("/dev/disk/by-id/virtio-shared", "/dev/shared/data")
        return line.replace("virtio-shared", "shared.data").replace(" add ", " add volume-group@shared ")

    def check_disk(self) -> None:
        self.holder.do(
            "vgchange --activate y shared; e2fsck -fn /dev/shared/data; vgchange --activate n shared"
        )


class Container(MachineScenario):
    page, role, unit, work = "container", "web", "web", "container"
    engine: str

    def set_up(self) -> None:
        unit = self.section(self.engine).partition("```ini\n")[2].partition("```")[0]

        def install(machine: Machine) -> None:
            machine.do(f"engine={self.engine.lower()}{_IMPORT_IMAGE}")
            machine.write("/etc/systemd/system/web.service", unit.encode())
            self.follow(self.engine, machine)

        self.site.on_both(install)
        self.settle()


class Podman(Container):
    engine = "Podman"


class Docker(Container):
    engine = "Docker"
