"""Instances in three zones of a loopback network. Each runs a real Serf agent and `polity agent`."""

import base64
import itertools
import os
import resource
import shlex
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.devcluster import DevNode
from polity_cli.devcluster.children import Children
from polity_cli.devcluster.loopback import MAX_NODES, claim_network
from polity_cli.devcluster.settings import Settings
from polity_cli.errors import SerfError
from tests.real.cloud.checkers import Answer, Violation, check_no_crash
from tests.support import disks
from tests.support.forked_commands import ROOT, ForkServer

ZONES = ("a", "b", "c")
POLITY = (sys.executable, "-P", "-m", "polity_cli")
_SUBNET_SIZE = 64
_MAY_MOUNT = os.geteuid() == 0
_HANG_S = 240
"""Longer than the --timeout of any command here."""


class Instance:
    """A name and a disk, which outlast a boot. As in a cloud, names and addresses sort by zone."""

    def __init__(self, name, zone, address, options):
        self.name = name
        self.zone = zone
        self.address = address
        self.options = options
        self.node = None
        self.processes = []
        self.is_agent_killed = False


class Fleet(ExitStack):
    """Starts and stops instances, and runs their commands. `source` is a folder with `polity_cli`.

    `folder` gets the instances' disks and logs, and `commands.log`.
    """

    def __init__(self, folder, source=ROOT):
        super().__init__()
        self.folder = folder
        self.running = []
        self._log = self.enter_context((folder / "commands.log").open("a", buffering=1))
        self._pool = self.enter_context(ThreadPoolExecutor(32))
        self._network = claim_network(MAX_NODES)
        self.callback(self._network.release)
        self._children = Children(held=[self._network.fileno()])
        self.callback(self._children.close)
        self._commands = ForkServer(source)
        self.callback(self._commands.close)
        self._env = {
            "PYTHONPATH": str(source),
            "POLITY_TEND": "20",
            "POLITY_DEBUG": "1",
            "HOST_PROC": str(ROOT / "tests" / "support" / "idle_proc"),
        }
        self._key = base64.b64encode(os.urandom(32)).decode()
        self._serials = itertools.count(1)
        self._free_addresses = {
            zone: [self._network.address(number * _SUBNET_SIZE + host) for host in range(1, _SUBNET_SIZE)]
            for number, zone in enumerate(ZONES)
        }

    def note(self, text):
        self._log.write(f"{time.strftime('%T')} {text}\n")

    # Instances

    def create(self, zone, options):
        return Instance(f"{zone}{next(self._serials):03}", zone, self._free_addresses[zone].pop(0), options)

    def boot(self, *instances):
        for instance in instances:
            self.note(f"boot {instance.name} at {instance.address} with {shlex.join(instance.options)}")
            instance.node = DevNode(
                instance.name,
                bind_addr=f"{instance.address}:{self._network.ports.gossip}",
                rpc_addr=f"{instance.address}:{self._network.ports.rpc}",
                folder=self.folder / instance.name,
                settings=Settings(
                    voters="non-voter",
                    agent_command=(*POLITY, "agent", *instance.options),
                    serf_config={"encrypt_key": self._key},
                    env=self._env,
                ),
                children=self._children,
                peers=lambda _: [other.node.bind_addr for other in self.running],
            )
            instance.node.start(timeout_s=_HANG_S)
            self.running.append(instance)

    def stop(self, *instances, is_orderly=False):
        """Cut the power, if `is_orderly` after stopping the agent and leaving Serf. The disks remain."""
        self.check_processes()
        for instance in instances:
            self.note(f"{'shut down' if is_orderly else 'power off'} {instance.name}")
            self.running.remove(instance)
        if is_orderly:
            list(self._pool.map(lambda instance: instance.node.leave(timeout_s=_HANG_S), instances))
        for instance in instances:
            instance.node.kill()
            self.kill(*instance.processes)
            instance.processes.clear()

    def terminate(self, *instances, is_orderly=False):
        self.stop(*(instance for instance in instances if instance in self.running), is_orderly=is_orderly)
        for instance in instances:
            self._free_addresses[instance.zone].append(instance.address)

    def erase_disk(self, instance):
        self.note(f"erase the disk of {instance.name}")
        shutil.rmtree(instance.node.state_dir)
        (instance.node.folder / "serf.snapshot").unlink()

    def change_address(self, instance):
        free = self._free_addresses[instance.zone]
        free.append(instance.address)
        instance.address = free.pop(0)

    def check_processes(self):
        for instance in self.running:
            if instance.node.serf_pid is None:
                raise Violation(f"F10: Serf has exited on {instance.name}")
            if instance.node.voter_pid is None and not instance.is_agent_killed:
                raise Violation(f"F10: the agent has exited on {instance.name}")

    # Faults that leave Serf running, and last for a block

    @contextmanager
    def killed_agent(self, instance):
        self.note(f"kill the agent of {instance.name}")
        instance.is_agent_killed = True
        instance.node.kill_voter()
        yield
        instance.node.start_voter()
        instance.is_agent_killed = False

    @contextmanager
    def frozen_agent(self, instance):
        self.note(f"freeze the agent of {instance.name}")
        instance.node.pause_voter()
        yield
        instance.node.resume()

    @contextmanager
    def small_disk(self, instance):
        """Move the instance's state to a disk that can be filled, and terminate the instance at the end."""
        folder, saved = instance.node.state_dir, instance.node.folder / "first disk"
        with ExitStack() as mounts:
            if _MAY_MOUNT:
                with self.killed_agent(instance):
                    folder.rename(saved)
                    mounts.enter_context(disks.mounted(folder, "-t", "tmpfs", "-o", "size=16m", "tmpfs"))
                    subprocess.run(["cp", "-a", f"{saved}/.", folder], check=True)
            yield
            self.terminate(instance, is_orderly=True)

    @contextmanager
    def full_disk(self, instance):
        """Fill a `small_disk`. Without root, a resource limit makes the agent's writes fail instead."""
        self.note(f"fill the disk of {instance.name}")
        if _MAY_MOUNT:
            disks.fill(instance.node.state_dir)
            yield
            disks.make_room(instance.node.state_dir)
        else:
            soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
            resource.prlimit(instance.node.voter_pid, resource.RLIMIT_FSIZE, (0, hard))
            yield
            resource.prlimit(instance.node.voter_pid, resource.RLIMIT_FSIZE, (soft, hard))

    # Serf

    def agents_seen_by(self, instance):
        """The names of the live members whose polity agent has announced its port."""
        with instance.node.serf(timeout_s=_HANG_S) as serf:
            members = serf.members_filtered(tags={"polity-direct": ".+"}, status="alive")
        return {member.name for member in members}

    def sync_serf(self, instance):
        """Exchange Serf's state with all others now, which Serf itself does with one every 30 seconds."""
        with suppress(SerfError):
            instance.node.join([other.node.bind_addr for other in self.running if other is not instance])

    # Commands

    def run(self, instance, line):
        """Run `polity LINE`, and return its answer."""
        try:
            result = self._commands.run(shlex.split(line), instance.node.env, timeout_s=_HANG_S)
        except subprocess.TimeoutExpired:
            raise Violation(f"F10: `polity {line}` hangs on {instance.name}") from None
        answer = Answer(instance.name, result.returncode, result.stdout, result.stderr)
        self.note(f"polity {line}: {answer}")
        check_no_crash(answer)
        return answer

    def submit(self, instances, line):
        """Start a command on all these instances at once, and return its futures."""
        return [self._pool.submit(self.run, instance, line) for instance in instances]

    def run_on_all(self, instances, line):
        return [future.result() for future in self.submit(instances, line)]

    def spawn(self, instance, line):
        """Start `polity LINE` as a process that dies with its instance."""
        self.note(f"polity {line}: starts on {instance.name}")
        argv = [*POLITY, *shlex.split(line)]
        process = self._children.spawn(argv, env=instance.node.env, stdout=self._log, stderr=self._log)
        instance.processes.append(process)
        return process

    def kill(self, *processes):
        self._children.end(*processes)
