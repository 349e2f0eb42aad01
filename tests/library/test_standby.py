"""`Polity.standby` on the fake and on real agents: work, or start and stop, in a thread or a loop."""

import asyncio
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from functools import partial
from queue import SimpleQueue

import pytest

from polity_cli import ElectionAborted, Held, Hold, Polity, RoleLost
from polity_cli.devcluster import wait_for
from polity_cli.errors import BadInput, LedgerError
from polity_cli.library import standby as standby_module
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.reporter import Reporter
from polity_cli.testing import FakeCluster
from tests.real.cluster.commands import bootstrapped

LIMIT_S = 60
FORMS = ["function", "start", "coroutine", "async start"]


@pytest.fixture
def nodes(shared_cluster):
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")


@pytest.fixture
def loop():
    """An event loop in another thread."""
    ready = SimpleQueue()

    async def main():
        ready.put((asyncio.get_running_loop(), done := asyncio.Event()))
        await done.wait()

    thread = threading.Thread(target=asyncio.run, args=(main(),), daemon=True)
    thread.start()
    loop, done = ready.get()
    yield loop
    loop.call_soon_threadsafe(done.set)
    thread.join(LIMIT_S)
    assert not thread.is_alive()


@pytest.fixture(params=["fake", pytest.param("agents", marks=[pytest.mark.serf, pytest.mark.slow])])
def polities(request, loop):
    with ExitStack() as stack:
        if request.param == "fake":
            cluster = stack.enter_context(FakeCluster())
            yield [cluster.connect(name) for name in cluster.nodes]
        else:
            yield [stack.enter_context(connect(node)) for node in request.getfixturevalue("nodes").nodes]


@pytest.fixture
def role(request):
    return request.node.name[-90:].replace(" ", "_")


@pytest.fixture
def service(loop, role):
    return partial(Service, loop, role)


def connect(node):
    return Polity(rpc_addr=node.rpc_addr, state_dir=node.state_dir)


class Service:
    """A standby whose work notes each start and end. It ends only while `may_end` is set."""

    def __init__(self, loop, role, polity, form, *, on_start=None, on_stop=None, **options):
        self.terms, self.ends = [], 0
        self.stopping, self.may_end = threading.Event(), threading.Event()
        self.may_end.set()

        def start(held):
            self.terms.append(held.term)
            if on_start:
                on_start()

        def stop():
            self.stopping.set()
            assert self.may_end.wait(LIMIT_S)
            self.ends += 1
            if on_stop:
                on_stop()

        def function(held):
            start(held)
            held.wait()
            stop()

        async def async_start(held):
            start(held)

        async def async_stop():
            self.stopping.set()
            while not self.may_end.is_set():
                await asyncio.sleep(0.01)
            stop()

        async def coroutine(held):
            start(held)
            try:
                await asyncio.Event().wait()
            finally:
                await async_stop()

        async def make():
            return polity.standby(role, **functions, **options)

        functions = {
            "function": {"work": function},
            "start": {"start": start, "stop": stop},
            "coroutine": {"work": coroutine},
            "async start": {"start": async_start, "stop": async_stop},
        }[form]
        self.standby = asyncio.run_coroutine_threadsafe(make(), loop).result()

    def started(self, times=1):
        wait_for(lambda: len(self.terms) >= times, LIMIT_S, f"start number {times}")
        return self


def queued(polity, role, names):
    wait_for(lambda: polity.waiters(role) == names, LIMIT_S, f"{names} to stand by")


def logged(caplog, text, level):
    def found():
        return [record for record in caplog.records if text in record.getMessage()]

    wait_for(found, LIMIT_S, f"the message {text!r}")
    assert found()[0].levelno == level
    return found()[0]


def fail():
    raise KeyError("broken")


def problems(polity, role):
    return [problem.kind for problem in polity.status().problems if problem.role == role]


def program(node, role, body):
    code = f"import os, signal, time\nfrom polity_cli import Polity\nrole = {role!r}\n{body}"
    return subprocess.Popen(
        [sys.executable, "-u", "-Wignore:This process", "-c", code],  # Python warns of a fork
        env=node.env,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.parametrize("form", FORMS)
def test_the_successor_starts_after_the_work_ends_and_the_old_holder_stands_by_again(
    polities, role, service, form, caplog
):
    first = service(polities[0], form).started()
    second = service(polities[1], form)
    queued(polities[2], role, ["n2"])
    assert (first.standby.role, first.standby.held.term, second.standby.held) == (role, 1, None)
    first.may_end.clear()
    polities[2].run_transfer(role, "n2").result()
    assert first.stopping.wait(LIMIT_S)
    time.sleep(0.2)
    assert (first.standby.held, second.terms) == (None, [])
    first.may_end.set()
    second.started()
    queued(polities[2], role, ["n1"])
    assert second.standby.close()
    assert first.started(2).terms[1] > second.terms[0] > first.terms[0]
    assert (first.ends, second.ends, first.standby.wait(0), second.standby.wait()) == (1, 1, False, True)
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.parametrize("form", FORMS)
def test_a_closed_standby_keeps_the_role_until_its_work_has_ended(polities, role, service, form):
    slow = service(polities[0], form).started()
    slow.may_end.clear()
    assert not slow.standby.close(0.1)
    assert slow.stopping.wait(LIMIT_S)
    assert not slow.standby.close(0.1)
    assert polities[1].query_role(role) == "n1"
    slow.may_end.set()
    assert slow.standby.close()
    assert (slow.ends, polities[1].query_role(role), polities[1].tenure(role).released) == (1, None, True)


@pytest.mark.parametrize("form", ["function", "coroutine"])
def test_a_loss_and_a_close_do_not_interrupt_the_clean_up(polities, role, service, form):
    slow = service(polities[0], form).started()
    slow.may_end.clear()
    polities[1].run_recall_election(role).result()
    assert slow.stopping.wait(LIMIT_S)
    assert not slow.standby.close(0.1)
    slow.may_end.set()
    assert (slow.standby.close(), slow.terms, slow.ends) == (True, [1], 1)


@pytest.mark.parametrize("form", ["function", "coroutine"])
def test_closing_ends_the_wait_and_leaves_the_queue(polities, role, service, form):
    with polities[0].hold(role):
        for _ in range(20):  # at any moment of its start
            assert service(polities[1], form).standby.close(LIMIT_S)
        waiter = service(polities[2], form)
        wait_for(lambda: "n3" in polities[0].waiters(role), LIMIT_S, "n3 to stand by")
        assert waiter.standby.close(LIMIT_S)
        wait_for(lambda: "n3" not in polities[0].waiters(role), LIMIT_S, "n3 to leave the queue")
    assert waiter.terms == []


@pytest.mark.parametrize("form", FORMS)
def test_after_a_failure_a_healthy_node_gets_its_turn(polities, role, service, form, caplog):
    with polities[2].hold(role):
        broken = service(polities[0], form, on_start=fail)
        queued(polities[2], role, ["n1"])
        healthy = service(polities[1], form)
        queued(polities[2], role, ["n1", "n2"])
    healthy.started()
    assert logged(caplog, "has failed, and the next attempt is in 1 s", logging.ERROR).exc_info[0] is KeyError
    assert (len(broken.terms), broken.ends) == (1, 0), "stop belongs to a start that has returned"
    assert "the command ended with 1" in [entry.reason for entry in polities[2].query_log(role)]


@pytest.mark.parametrize("polities", ["fake"], indirect=True)
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["function", "coroutine", "exit"])
def test_work_that_keeps_exiting_is_restarted_with_backoff(polities, role, kind, caplog):
    times = []

    def function(held):
        times.append(time.monotonic())
        if kind == "exit":
            sys.exit(0)

    async def coroutine(held):
        function(held)

    async def main():
        async with polities[0].standby(role, coroutine if kind == "coroutine" else function):
            await asyncio.to_thread(logged, caplog, "next attempt is in 4 s", logging.ERROR)

    asyncio.run(main())
    assert (len(times), times[1] - times[0] >= 1, times[2] - times[1] >= 2) == (3, True, True)
    assert ("SystemExit" if kind == "exit" else "pass start and stop") in caplog.text
    assert problems(polities[2], role) == ["crashing"]


@pytest.fixture
def closes_reporters(monkeypatch):
    """A service that could not be stopped is reported until its process exits, which here is too late."""
    with ExitStack() as stack:

        def connect(reporter, *args, connect=Reporter.connect):
            stack.callback(reporter.close)
            connect(reporter, *args)

        monkeypatch.setattr(Reporter, "connect", connect)
        yield


@pytest.mark.usefixtures("closes_reporters")
@pytest.mark.parametrize("form", ["start", "async start"])
def test_a_stop_that_raises_ends_the_standby_and_keeps_the_role(polities, role, service, form, caplog):
    stuck = service(polities[0], form, on_stop=fail, lease_s=2).started()
    with pytest.raises(KeyError):
        stuck.standby.close()
    with pytest.raises(KeyError):
        stuck.standby.wait()
    assert logged(caplog, "may still be running", logging.CRITICAL).exc_info[0] is KeyError
    assert polities[1].query_role(role) == "n1"
    polities[1].run_recall_election(role).result()
    assert not polities[1].tenure(role).released
    if "agents" in role:  # the fake has no deadlines
        logged(caplog, f"lost {role} (term 1) is still running", logging.CRITICAL)


@pytest.mark.parametrize("polities", ["agents"], indirect=True)
@pytest.mark.parametrize("form", ["function", "coroutine"])
def test_a_node_error_is_logged_and_the_standby_can_recover(
    nodes, polities, service, form, caplog, monkeypatch
):
    def acquire(self):
        raise LedgerError("the disk is full", hint="make room")

    monkeypatch.setattr(standby_module, "backoff_s", lambda *_: 0.01)
    with monkeypatch.context() as patch:
        patch.setattr(Run, "acquire", acquire)
        standing = service(polities[0], form)
        logged(caplog, "the disk is full; make room", logging.ERROR)
    standing.started()


@pytest.mark.parametrize("form", FORMS)
def test_closing_the_polity_stops_the_work_and_ends_its_standbys(polities, role, service, form):
    working = service(polities[0], form).started()
    polities[0].close()
    assert (working.ends, working.standby.wait(0), polities[1].query_role(role)) == (1, True, None)
    with pytest.raises(ElectionAborted):
        service(polities[0], form).standby.wait(LIMIT_S)


def test_status_reports_a_role_that_no_standby_runs(polities, role, service):
    standing = service(polities[0], "function").started()
    assert problems(polities[2], role) == ["no_standby"]
    standing.standby.close()
    assert problems(polities[2], role) == ["down"]


def test_closing_a_standby_from_its_own_function_signals_the_loss_of_the_role(polities, role, caplog):
    seen, made, called = [], SimpleQueue(), threading.Event()

    def work(held):
        held.on_loss(fail)
        held.on_loss(called.set)
        seen.extend([held.role, held.term, held.seat, held.valid, held.wait(0), held.check()])
        seen.extend([made.get().close(), held.valid, held.wait(), held.lost.is_set(), called.wait(LIMIT_S)])
        with pytest.raises(RoleLost, match="its standby was closed"):
            held.check()
        held.check()

    with polities[0].standby(role, work) as standby:
        made.put(standby)
        assert standby.wait(LIMIT_S)
    assert seen == [role, 1, 1, True, True, None, False, False, False, True, True]
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == [
        f"a callback for the loss of {role} has failed"
    ]


def test_standbys_of_one_process_fill_the_seats(polities, service):
    both = [service(polities[0], form, max=2).started() for form in ("function", "coroutine")]
    assert [each.standby.held.seat for each in both] == [1, 2]


@pytest.mark.parametrize("polities", ["fake"], indirect=True)
def test_an_optional_parameter_of_start_gets_nothing(polities, role):
    given = SimpleQueue()
    with polities[0].standby(role, start=lambda paused=False: given.put(paused), stop=dict):
        assert given.get(timeout=LIMIT_S) is False


@pytest.mark.parametrize("polities", ["fake"], indirect=True)
def test_a_task_that_start_returns_is_not_awaited(polities, role):
    async def main():
        tasks = asyncio.Queue()

        def start():
            tasks.put_nowait(task := asyncio.create_task(asyncio.Event().wait()))
            return task

        async def stop():
            task.cancel()

        async with polities[0].standby(role, start=start, stop=stop):
            task = await tasks.get()
        return task.cancelled()

    assert asyncio.run(main())


@pytest.mark.parametrize("form", ["coroutine", "async start"])
def test_a_loop_that_shuts_down_lets_the_work_clean_up(polities, role, form, caplog):
    steps = []

    async def stop():
        await asyncio.sleep(0.05)
        steps.append("stopped")

    async def main():
        started = asyncio.Event()

        async def work(held):
            started.set()
            try:
                await asyncio.Event().wait()
            finally:
                await stop()

        functions = {"work": work} if form == "coroutine" else {"start": started.set, "stop": stop}
        standby = polities[0].standby(role, **functions)
        await started.wait()
        return standby

    assert asyncio.run(main()).wait(0)
    assert (steps, polities[1].query_role(role), caplog.text) == (["stopped"], None, "")


def test_stop_is_called_if_loop_shutdown_cancels_start(polities, role):
    steps = []

    async def main():
        begun = asyncio.Event()

        async def start():
            begun.set()
            await asyncio.Event().wait()

        polities[0].standby(role, start=start, stop=lambda: steps.append("stopped"))
        await begun.wait()

    asyncio.run(main())
    assert (steps, polities[1].query_role(role)) == (["stopped"], None)


def test_a_thread_of_the_work_does_not_wait_for_itself(polities, role):
    closed = []

    async def main():
        async def work(held):
            await held.to_thread(lambda: closed.append(standby.close(LIMIT_S)))

        standby = polities[0].standby(role, work)
        await asyncio.wait_for(standby, LIMIT_S / 2)

    asyncio.run(main())
    assert closed == [False]


def test_a_thread_that_the_coroutine_awaits_ends_before_the_role_is_released(polities, role):
    holders, started = [], threading.Event()

    def blocking(held):
        started.set()
        held.wait()
        time.sleep(0.3)
        holders.append(polities[1].query_role(role))

    async def work(held):
        await held.to_thread(blocking, held)

    async def main():
        async with polities[0].standby(role, work):
            await asyncio.to_thread(started.wait, LIMIT_S)

    asyncio.run(main())
    assert holders == ["n1"]


@pytest.mark.parametrize("polities", ["fake"], indirect=True)
def test_mistakes_with_coroutines_get_an_error(polities, role):
    async def work(held):
        await asyncio.Event().wait()

    async def main():
        with pytest.raises(BadInput, match="cannot wait for the end of a coroutine"):
            polities[0].standby(role, work).__enter__()
        async with polities[0].standby(role, partial(work)) as standby:
            with pytest.raises(BadInput, match="would block"):
                standby.wait()
        with pytest.raises(BadInput, match="which nothing awaits"):
            await polities[0].standby(role, lambda held: work(held))

    asyncio.run(main())
    with pytest.raises(BadInput, match="needs a running event loop"):
        polities[0].standby(role, work)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({}, "either work, or both start and stop"),
        ({"start": print}, "either work, or both start and stop"),
        ({"work": print, "stop": print}, "either work, or both start and stop"),
        ({"work": print, "start": print, "stop": print}, "either work, or both start and stop"),
        ({"work": 7}, "work must be"),
        ({"work": lambda: None}, "work takes one argument"),
        ({"start": lambda a, b: None, "stop": print}, "start takes `held`, or no argument"),
        ({"start": print, "stop": lambda held: None}, "stop takes no argument"),
        ({"work": print, "lease_s": 0}, "lease_s must be"),
        ({"work": print, "max": 0}, "cannot have 0 holders"),
    ],
)
def test_bad_arguments_raise_in_the_caller(arguments, error):
    with Polity() as polity, pytest.raises(BadInput, match=error):
        polity.standby("role", **arguments)


WORK = """
from concurrent.futures import ThreadPoolExecutor
def work(held):
    with ThreadPoolExecutor() as pool:  # Python waits for such threads before it calls `atexit`
        pool.submit(held.wait)
        print("started")
    time.sleep(0.1)
    print("stopped")
standby = Polity().standby(role, work)
"""


@pytest.mark.parametrize("polities", ["agents"], indirect=True)
@pytest.mark.slow
@pytest.mark.parametrize(
    "rest",
    [
        "input()",
        "input(); os.fork() or exit(not (standby.held is None and not standby.close())); "
        "assert os.wait()[1] == 0 and standby.held",
        "signal.signal(signal.SIGTERM, lambda *_: standby.close(0)); signal.pthread_sigmask(2, []); "
        "assert standby.wait()",
    ],
    ids=["exit", "fork", "signal"],
)
def test_an_exiting_program_stops_its_work_and_releases_the_role(nodes, polities, role, rest):
    blocked = "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])"  # until the handler is there
    with program(nodes["n1"], role, blocked + WORK + rest) as process:
        assert process.stdout.readline() == "started\n"
        if "SIGTERM" in rest:
            os.kill(process.pid, signal.SIGTERM)
        assert (process.communicate("\n", LIMIT_S)[0], process.returncode) == ("stopped\n", 0)
    assert polities[1].query_log(role)[0].reason == "its program has stopped it"


@pytest.mark.parametrize("polities", ["agents"], indirect=True)
@pytest.mark.slow
def test_work_that_ignores_the_exit_keeps_the_role_until_the_process_is_gone(nodes, polities, role):
    body = "Polity().standby(role, lambda held: (print('started'), time.sleep(600))); input()"
    with program(nodes["n1"], role, body) as process:
        assert process.stdout.readline() == "started\n"
        assert "its work has not ended yet" in process.communicate("\n", LIMIT_S)[0]
    wait_for(lambda: polities[1].query_role(role) is None, LIMIT_S, "the agent to give the role back")
    assert polities[1].query_log(role)[0].reason == "left held by an earlier run"


@pytest.mark.slow
def test_a_standby_that_starts_while_serf_is_down_says_so_and_works_later(nodes, service, caplog):
    nodes["n1"].kill()
    with connect(nodes["n1"]) as polity:
        standing = service(polity, "function", lease_s=5)
        logged(caplog, nodes["n1"].rpc_addr, logging.WARNING)
        nodes.heal()
        standing.started()


def test_a_cancelled_hold_keeps_its_role_until_its_thread_has_finished(polities, role):
    holders = []

    def blocking(task):
        task.get_loop().call_soon_threadsafe(task.cancel)
        time.sleep(0.1)
        holders.append(polities[1].query_role(role))

    async def main():
        async with polities[0].hold(role) as held:
            assert await held.to_thread(int, "ff", base=16) == 255
            await held.to_thread(blocking, asyncio.current_task())

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert holders == ["n1"]


def test_a_hold_has_every_method_that_the_guide_describes_for_held():
    assert {name for name in dir(Held) if not name.startswith("_")} <= set(dir(Hold))
