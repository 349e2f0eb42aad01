"""`scripts/bench hold`: how soon a block follows another, and how many clients take turns, beside etcd.

Needs Debian's package etcd-server.
"""

import asyncio
import multiprocessing
import random
import resource
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import mean, median
from tempfile import TemporaryDirectory

from polity_cli import Polity, RoleLost
from polity_cli.devcluster import DevCluster, wait_for
from tests.bench.etcd import as_base64, etcd_servers
from tests.bench.queue import hand_overs_s, run_on
from tests.bench.voters import linked_voters

_PROCESSES = 8
_WARM_UP_S = 2.0
_FORK = multiprocessing.get_context("fork")


def measure_holds(report, rounds, seconds):
    with etcd_servers() as etcd, DevCluster(3, voters="agent") as cluster:
        (runs,) = hand_overs_s(rounds, run_on(cluster))
        ends, kills, recalls, signals = (
            [measure(cluster, f"{measure.__name__}-{number}") for number in range(rounds)]
            for measure in (_after_end_s, _after_kill_s, _after_recall_s, _until_signal_s)
        )
        report.ratio("hand-over after a normal end, to polity run", ends, runs, 1)
        for what, times, aim_s in (
            ("kill -9, until another process works", kills, 2),
            ("recall, until the block knows", recalls, 0.1),
            ("recall, until a command has its signal", signals, 0.1),
        ):
            report.at_most(f"{what}, longest", max(times), aim_s, "s", f"median {median(times):.3f} s")
        for clients in (8, 64):
            role = f"turns-{clients}"
            ours = _take_turns(partial(_holds, cluster, role), clients, seconds)
            theirs = _take_turns(partial(_locks, etcd, role), clients, seconds)
            what, detail = (
                f"{clients} clients",
                f"{sum(theirs) / seconds:.0f} / {sum(ours) / seconds:.0f} a second",
            )
            report.at_most(f"{what}: etcd's tenures, to polity's", sum(theirs) / sum(ours), 3, "x", detail)
            detail = f"{min(ours)} to {max(ours)} tenures each; etcd {min(theirs)} to {max(theirs)}"
            report.at_most(
                f"{what}: mean share, to the least", mean(ours) / max(min(ours), 0.1), 2, "x", detail
            )


def measure_waiting_tasks(report, rounds):
    """Compares the time that 1,000 and 100 tasks need to pass one lock, with the usual limit on files."""
    times_s = {100: [], 1000: []}
    with linked_voters() as cluster:
        for count in [*times_s] * rounds:
            with _process(_pass_one_lock, cluster["n1"], count) as (_, pipe):
                times_s[count].append(pipe.recv())
    report.ratio("1,000 tasks on one lock with 1,024 files, to 100 tasks", times_s[1000], times_s[100], 12)


def _pass_one_lock(pipe, node, count):
    async def task():
        async with polity.hold("tasks"):
            await asyncio.sleep(0)

    async def burst():
        await task()
        started_s = time.monotonic()
        await asyncio.gather(*(task() for _ in range(count)))
        return time.monotonic() - started_s

    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
    with _connect(node) as polity:
        pipe.send(asyncio.run(burst()))


def _connect(node):
    return Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False)


@contextmanager
def _process(function, *args):
    """Run `function(pipe, *args)` in a process. Yields the process and the other end of the pipe."""
    ours, theirs = _FORK.Pipe()
    process = _FORK.Process(target=function, args=(theirs, *args))
    process.start()
    theirs.close()
    try:
        yield process, ours
    finally:
        process.kill()
        process.join()


def _block(pipe, node, role):
    """Report the start of a block, and its end, which a message or a loss brings about."""
    with _connect(node) as polity, suppress(RoleLost), polity.hold(role) as held:
        pipe.send(time.monotonic())
        held.on_loss(lambda: pipe.send(time.monotonic()))
        pipe.recv()
        pipe.send(time.monotonic())


@contextmanager
def _holder_and_waiter(cluster, role):
    with _process(_block, cluster["n1"], role) as (holder, to_holder):
        to_holder.recv()
        with _process(_block, cluster["n2"], role) as (_, to_waiter):
            time.sleep(random.uniform(0.5, 1.5))  # until the waiter is idle
            yield holder, to_holder, to_waiter


def _after_end_s(cluster, role):
    with _holder_and_waiter(cluster, role) as (_, to_holder, to_waiter):
        to_holder.send(None)
        return to_waiter.recv() - to_holder.recv()


def _after_kill_s(cluster, role):
    with _holder_and_waiter(cluster, role) as (holder, _, to_waiter):
        killed_s = time.monotonic()
        holder.kill()
        return to_waiter.recv() - killed_s


def _after_recall_s(cluster, role):
    with _holder_and_waiter(cluster, role) as (_, to_holder, _), _connect(cluster["n3"]) as polity:
        asked_s = time.monotonic()
        polity.run_recall_election(role).result()
        return to_holder.recv() - asked_s


def _until_signal_s(cluster, role):
    script = """trap 'echo $EPOCHREALTIME >"$0"; exit' TERM; : >"$0"; sleep 60 & wait"""
    with TemporaryDirectory() as folder, _connect(cluster["n3"]) as polity:
        mark = Path(folder, "mark")
        with cluster["n1"].popen(
            "run", role, "--", "env", "LC_ALL=C", "bash", "-c", script, str(mark)
        ) as run:
            wait_for(mark.exists, 30, "the command to start")
            time.sleep(random.uniform(0.0, 1.0))
            asked_s = time.time()
            polity.run_recall_election(role).result()
            run.communicate(timeout=30)
        return float(mark.read_text()) - asked_s


def _holds(cluster, role, number):
    polity = _connect(cluster.nodes[number % 3])
    return partial(polity.hold, role)


def _locks(etcd, name, number):
    client = etcd.client(number)
    lease = client.call("/v3/lease/grant", {"TTL": 600})["ID"]

    @contextmanager
    def lock():
        key = client.call("/v3/lock/lock", {"name": as_base64(name), "lease": lease})["key"]
        yield
        client.call("/v3/lock/unlock", {"key": key})

    return lock


def _take_turns(new_client, clients, seconds):
    """How many tenures each client has had. `new_client(number)` returns what makes its context managers."""
    from_s = time.monotonic() + _WARM_UP_S

    def client(number):
        lock, blocks = new_client(number), []
        while time.monotonic() < from_s + seconds:
            with lock():
                began_s = time.monotonic()
                time.sleep(0)
                blocks.append((began_s, time.monotonic()))
        return blocks

    def serve(pipe, first):
        with ThreadPoolExecutor(clients) as pool:
            pipe.send(list(pool.map(client, range(first, clients, _PROCESSES))))

    with ExitStack() as stack:
        pipes = [stack.enter_context(_process(serve, first))[1] for first in range(_PROCESSES)]
        results = [blocks for pipe in pipes for blocks in pipe.recv()]
    in_order = sorted(block for blocks in results for block in blocks)
    assert all(earlier[1] <= later[0] for earlier, later in pairwise(in_order)), "two blocks ran at once"
    return [sum(from_s <= began_s < from_s + seconds for began_s, _ in blocks) for blocks in results]
