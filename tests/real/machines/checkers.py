"""What the trial sees for itself: where the work is, and what has become of commits and file system."""

import re
import threading
from collections import deque
from pathlib import Path

from tests.real.hosts.package import run
from tests.real.machines.guest import FLOATING
from tests.real.machines.site import Machine, Site, until

_SERVER = (
    f"host={FLOATING} dbname=postgres user=shop password=shop sslmode=disable "
    "connect_timeout=30 tcp_user_timeout=10000 keepalives_idle=1 keepalives_interval=1"
)


class Lookout:
    """Asks the machines in turn. Work that is seen on A, then on B, then on A again was on both."""

    def __init__(self, site: Site) -> None:
        self.work: dict[Machine, set[str]] = {machine: set() for machine in site.machines}
        self.on_both: set[str] = set()
        self._site = site
        self._written = dict.fromkeys(site.machines, 0)
        self._closed = threading.Event()
        self.thread = threading.Thread(target=self._watch, daemon=True)
        self.thread.start()

    def close(self) -> None:
        self._closed.set()
        self.thread.join()

    def _watch(self) -> None:
        latest: deque[set[str]] = deque([set()], maxlen=3)
        while not self._closed.wait(2):
            for machine in self._site.machines:
                work = self._look_at(machine)
                if work != self.work[machine]:
                    self._site.note(f"{machine.name} shows {sorted(work)}")
                self.work[machine] = work
                latest.append(work)
                self.on_both |= set.intersection(*latest)

    def _look_at(self, machine: Machine) -> set[str]:
        seen = machine.look()
        if seen is None:
            return set()
        work = set(seen["work"])
        if seen["sectors_written"] > self._written[machine]:  # fsck writes without a mount
            work.add("disk")
        self._written[machine] = seen["sectors_written"]
        return work


class Client:
    """Commits a row each second through the floating address, and keeps the keys that were confirmed."""

    def __init__(self, site: Site, holder: Machine) -> None:
        self._site = site
        self.given_up: set[str] = set()
        """The keys whose loss a person has accepted."""
        # Random keys: a database that has lost its last rows would use their serial numbers again.
        _sql(
            holder,
            "CREATE USER shop PASSWORD 'shop'; CREATE TABLE orders (key uuid DEFAULT gen_random_uuid());"
            "GRANT ALL ON orders TO shop",
        )
        insert = r"INSERT INTO orders DEFAULT VALUES RETURNING key \watch 1"
        (site.folder / "client").unlink(missing_ok=True)
        self._process = site.spawn(
            "client", "bash", "-c", f"while sleep 3; do psql -XqAt '{_SERVER}' <<<'{insert}'; done"
        )

    def close(self) -> None:
        self._site.children.end(self._process)

    def confirmed(self) -> set[str]:
        return set(re.findall(r"^[0-9a-f-]{36}$", (self._site.folder / "client").read_text(), re.MULTILINE))

    def wait_for_commits(self) -> None:
        before = len(self.confirmed())
        until(lambda: len(self.confirmed()) > before + 2, "new commits")

    def check(self, holder: Machine) -> None:
        confirmed = self.confirmed() - self.given_up
        lost = confirmed - set(_sql(holder, "SELECT string_agg(key::text, ' ') FROM orders").split())
        assert not lost, f"{len(lost)} of {len(confirmed)} confirmed commits are lost"


def check_file_system(disk: Path) -> None:
    assert "needs_recovery" not in run("dumpe2fs", "-h", disk), "the disk was not unmounted"
    run("e2fsck", "-fn", disk)


def _sql(machine: Machine, statements: str) -> str:
    return machine.do(f'cd /; runuser -u postgres -- psql -XAtc "{statements}"')
