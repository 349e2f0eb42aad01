"""The recipe for an NFS server, with a client of the kernel that writes through all events.

The client is a network namespace on db2, whose own card is plugged into the cluster's switch. That saves
a third machine, so only db1 may lose its power.
"""

from tests.real.hosts import recipe_pages
from tests.real.machines import events, image
from tests.real.machines.checkers import check_file_system
from tests.real.machines.site import Machine
from tests.real.machines.trial import MachineScenario

_DROP_INS = "/etc/systemd/system/nfs-server.service.d"
_INTERFACE = 3
_CONNECT = f"""
card=$(ip -brief link | grep {image.mac(_INTERFACE, 2)} | cut -d' ' -f1)
ip netns add client
ip link set $card netns client
ip -n client address add 10.0.0.200/24 dev $card
ip -n client link set $card up
ip -n client link set lo up
"""
# Any error ends it. A lock that the client could not reclaim makes the next write fail. Each record has a
# page of its own, because the client could send a lost record again with a later one of the same page.
WRITER = """
import fcntl, itertools, os, time
with open("/mnt/orders", "wb", buffering=0) as file:
    fcntl.lockf(file, fcntl.LOCK_EX)
    for number in itertools.count():
        file.write(b"%4095d\\n" % number)
        os.fsync(file)
        print(number, flush=True)
        time.sleep(0.5)
"""
START_WRITER = (
    "systemd-run --unit=writer --property=StandardOutput=truncate:/run/synced python3 /root/writer.py"
)


class NFS(MachineScenario):
    page, role, unit, work = "nfs", "files", "nfs-server", "disk"

    @property
    def client(self) -> Machine:
        return self.site.machines[1]

    def set_up(self) -> None:
        drop_in = self.section("Set it up").partition("```ini\n")[2].partition("```")[0]
        for machine in self.site.machines:
            machine.do("systemctl enable --no-reload nfs-server")  # as the package does
            machine.do(f"mkdir -p {_DROP_INS}")
            machine.write(f"{_DROP_INS}/name.conf", drop_in.encode())
            self.follow("Set it up", machine)
        self.start_client()

    def start_client(self) -> None:
        super().settle()
        self.site.network.ip(f"link set db2-{_INTERFACE} master switch0")
        (mount,) = recipe_pages.commands(self.page, "Mount it")
        self.client.write("writer.py", WRITER.encode())
        self.client.do(f"{_CONNECT}nsenter --net=/run/netns/client {mount}; {START_WRITER}")
        self.expect_writes()

    def synced(self) -> list[str]:
        """Returns the numbers of the records that the server has confirmed."""
        output = self.client.do("cat /run/synced")
        assert "Error" not in output, output[-500:]
        return output.split()

    def expect_writes(self) -> None:
        before = len(self.synced())
        self.wait(lambda: len(self.synced()) > before + 1, "new writes", every_s=5)
        self.expect("writes", self.synced)

    def settle(self) -> None:
        super().settle()
        synced = self.synced()
        stored = self.holder.do("tr -d ' \\0' </srv/nfs/files/orders").split()
        lost = set(synced) - set(stored)
        assert not lost, f"{len(lost)} of {len(synced)} synced writes are lost"
        self.holder.do("grep -q 'type: lock' /proc/fs/nfsd/clients/*/states")
        self.standby.do("! pidof nfsdcld rpc.mountd rpc.idmapd")
        for machine in self.site.machines:
            machine.do("! journalctl --boot _PID=1 | grep 'ordering cycle'")

    def remove(self, machine: Machine) -> None:
        machine.do("systemctl disable --no-reload nfs-server")
        self.follow("Remove it", machine)

    def finish(self) -> str:
        count = len(self.synced())
        self.client.do("systemctl stop writer; umount /mnt; ip netns delete client")
        self.site.network.ip(f"link set db2-{_INTERFACE} master switch{_INTERFACE}")
        verdict = super().finish()
        check_file_system(self.site.shared)
        return f"{verdict}, no error, none of {count} synced writes lost, e2fsck finds nothing"


def transfer(trial: NFS) -> None:
    events.transfer(trial)
    trial.expect_writes()


def plug(trial: NFS) -> None:
    if trial.holder is trial.client:
        transfer(trial)
        trial.settle()
    trial.start_clock()
    trial.holder.pull_plug()
    trial.expect_take_over()
    trial.expect_writes()


EVENTS = {NFS: (transfer, plug)}
