"""`Polity.hold` in real programs: timeouts, signals, pools, forks, gevent, freezes and process exit."""

import asyncio
import logging
import logging.handlers
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from inspect import CO_GENERATOR
from pathlib import Path

import pytest

from polity_cli import Busy, ElectionAborted, LostElection, RoleLost
from polity_cli.devcluster import wait_for
from polity_cli.roles.run.acquiring import local_lock
from polity_cli.roles.run.run_locks import file_of_role
from polity_cli.roles.run.waiting.waiter import Waiter
from tests.real.cluster.holds import connect, waiting
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role
from tests.support.needs import demand

pytestmark = pytest.mark.slow

INTERRUPTS = int(os.environ.get("POLITY_TEST_INTERRUPTS", "100"))
IMPORT = "import polity_cli.api\n"
PATCH = "import gevent.monkey; gevent.monkey.patch_all()\n"


@contextmanager
def program(node, role, body, *, first="", wrapper=()):
    code = f"{first}import os, sys, threading, time\nfrom polity_cli import Polity\n"
    code += f"polity, role = Polity(), {role!r}\n{body}"
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [*wrapper, sys.executable, "-u", "-c", code]
    with subprocess.Popen(command, env=node.env, text=True, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def output(node, role, body, **options):
    with program(node, role, body, **options) as process:
        said, errors = process.communicate(timeout=60)
    assert (process.returncode, "Traceback" in errors) == (0, False), errors
    return said.split()


def test_release_aborts_both_a_current_and_a_later_wait(nodes, polities, role):
    hold = polities[1].hold(role)
    with polities[0].hold(role), ThreadPoolExecutor() as pool:
        waiter = pool.submit(hold.acquire)
        wait_for(lambda: "n2" in waiting(nodes["n3"], role), 20, "the waiter")
        hold.release()
        with pytest.raises(ElectionAborted):
            waiter.result(20)
        assert waiting(nodes["n3"], role) == "["
    hold = polities[1].hold(role)
    hold.release()
    with pytest.raises(ElectionAborted):
        hold.acquire()
    assert polities[2].tenure(role)[:2] == (2, None)


@pytest.mark.parametrize("wait", [False, 0.2])
@pytest.mark.usefixtures("unhurried_holds")
def test_the_timeout_also_applies_to_waiting_for_a_recalled_hold(polities, role, wait):
    old = polities[0].hold(role, lease_s=3600).acquire()
    polities[1].run_recall_election(role).result()
    for polity in polities[1:]:  # the first must not give the role back as if the block had ended
        with pytest.raises(Busy, match=r"previous holder .* may still be running"):
            polity.hold(role, wait=wait).acquire()
    assert polities[2].query_role(role) is None
    old.release()
    polities[1].hold(role, wait=20).acquire().release()


def test_a_hold_that_does_not_wait_needs_no_renewal_to_answer(polities, role, monkeypatch):
    with polities[0].hold(role, lease_s=3600):
        monkeypatch.setattr(Waiter, "sleep", lambda *_, **__: pytest.fail("it has waited"))
        for polity, error in zip(polities, (Busy, LostElection), strict=False):
            with ThreadPoolExecutor() as pool, pytest.raises(error):
                pool.submit(polity.hold(role, wait=False).acquire).result()


def test_a_waiter_reports_a_missing_quorum_even_if_logging_is_not_configured(nodes, role):
    for name in ("n2", "n3"):
        nodes[name].pause()
    try:
        with program(nodes["n1"], role, "polity.hold(role).acquire()") as waiter:
            assert "standing by" in waiter.stderr.readline()
    finally:
        for name in ("n2", "n3"):
            nodes[name].resume()


def test_a_custom_log_receives_the_wait_and_the_role_loss(polities, role):
    kept = logging.handlers.BufferingHandler(100)
    hold = polities[0].hold(role)
    polities[0].log = logging.Logger("mine")
    polities[0].log.addHandler(kept)

    def hear(text):
        wait_for(lambda: any(text in it.getMessage() for it in kept.buffer), 20, text)

    with ThreadPoolExecutor() as pool, polities[1].hold(role):
        pool.submit(hold.acquire)
        hear("standing by")
    polities[1].run_recall_election(role).result()
    hear("has lost")
    hold.release()


def test_a_pool_thread_may_wait_for_a_role_that_it_acquired_for_another_task(nodes, polities, role):
    @contextmanager
    def dependency():
        with polities[0].hold(role) as held:
            yield held

    def nested():
        with polities[0].hold(role), polities[0].hold(role, wait=1):
            pass

    first, second = dependency(), dependency()
    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(Busy, match="this thread already holds"):
            pool.submit(nested).result()
        pool.submit(first.__enter__).result()
        entered = pool.submit(second.__enter__)
        wait_for(lambda: entered.done() or "n1" in waiting(nodes["n3"], role), 20, "the second to wait")
        first.__exit__(None, None, None)
        assert entered.result(20).valid
    second.__exit__(None, None, None)


@pytest.mark.usefixtures("unhurried_holds")
def test_a_hold_in_a_thread_keeps_the_successor_waiting_even_if_its_task_is_cancelled(polities, role):
    inside, may_end = threading.Event(), threading.Event()

    def job():
        with suppress(RoleLost), polities[0].hold(role):
            inside.set()
            may_end.wait(20)

    async def check():
        task = asyncio.create_task(asyncio.to_thread(job))
        await asyncio.to_thread(inside.wait)
        await polities[1].run_recall_election(role)
        task.cancel()
        with pytest.raises(Busy):
            await polities[1].hold(role, wait=0.2).__aenter__()
        may_end.set()
        async with polities[1].hold(role, wait=20):
            pass

    asyncio.run(check())


@pytest.mark.release
def test_exceptions_of_a_signal_handler_leave_no_role_held_or_locked(nodes, role):
    """POLITY_TEST_INTERRUPTS=1000 raises more of them."""
    body = f"""
import random, signal
class Interrupt(Exception):
    pass
def interrupt(*_):
    global raised
    raised += 1
    raise Interrupt
signal.signal(signal.SIGALRM, interrupt)
chance, raised, caught, took_s = random.Random(7), 0, 0, 0.02
while caught < {INTERRUPTS}:
    hold, has_entered = polity.hold(role), False
    try:
        signal.setitimer(signal.ITIMER_REAL, chance.uniform(1e-6, took_s))
        with hold:
            has_entered = True
        signal.setitimer(signal.ITIMER_REAL, 0)
    except Interrupt:
        caught += 1
        if has_entered and hold.valid:  # the signal came before the release had begun
            hold.release()
    began_s = time.monotonic()
    with polity.hold(role, wait=10):
        pass
    took_s = min(time.monotonic() - began_s, 2 * took_s)
print(raised - caught, polity.query_role(role))
"""
    with program(nodes["n1"], role, body) as process:
        assert process.communicate() == ("0 None\n", "")


def test_an_exception_at_the_start_of_a_function_leaves_the_role_held_only_just_before_the_release(
    polities, role
):
    """There Python runs signal handlers. No `try` covers the start of `__exit__`."""

    def interrupt(frame, event, _):
        nonlocal left
        if event == "call" and not frame.f_code.co_flags & CO_GENERATOR and not (left := left - 1):
            interrupted.append(frame.f_code.co_name)
            raise KeyboardInterrupt

    interrupted, left_held = [], []
    for calls in range(1, 1000):
        left, hold = calls, polities[0].hold(role)
        try:
            sys.setprofile(interrupt)
            with hold:
                pass
        except KeyboardInterrupt:
            pass
        finally:
            sys.setprofile(None)
        if hold.valid:
            left_held.append(interrupted[-1])
            hold.release()
        polities[0].hold(role, wait=10).acquire().release()
        if left > 0:
            break
    assert calls > 10
    assert left_held == ["__exit__", "_release"]


def test_a_signal_handler_may_release_the_hold_that_its_thread_waits_in(nodes, role):
    body = """
import signal
held = polity.hold(role).acquire()
signal.signal(signal.SIGALRM, lambda *_: held.release())
signal.setitimer(signal.ITIMER_REAL, 0.05)
print(held.wait(), polity.query_role(role))
"""
    assert output(nodes["n1"], role, body) == ["False", "None"]


@pytest.mark.parametrize(
    "ending",
    [
        "import atexit; atexit.register(polity.hold(role).acquire().release)",
        "def job():\n    with polity.hold(role):\n        yield\nunfinished = job(); next(unfinished)",
        "polity.hold(role).acquire(); threading.Thread(target=polity.hold(role).acquire, daemon=1).start()",
    ],
    ids=["atexit", "finalizer", "daemon"],
)
def test_the_role_is_released_when_a_program_exits_with_an_open_hold(nodes, polities, role, ending):
    assert output(nodes["n1"], role, ending) == []
    wait_for(lambda: polities[1].tenure(role)[:2] == (2, None), 20, "the role to be given back")


@pytest.mark.parametrize(
    "making", ["", "polity = Polity(polity.serf, state_dir=folder)"], ids=["own", "given"]
)
def test_forked_children_use_the_parents_polity_object_with_their_own_connections(nodes, role, making):
    body = f"""
folder = {str(nodes["n1"].state_dir)!r}
{making}
watch, serf = polity.watch(role), polity.serf
polity.query_role(role)
for number in range(3):
    if not os.fork():
        assert polity.serf is not serf
        for _ in range(10):
            with polity.hold(f"{{role}}{{number}}") as held:
                assert polity.tenure(held.role).term == held.term
        list(watch)
        polity.close()
        serf.close()
        os._exit(0)
print(*(os.wait()[1] for _ in range(3)), len(serf.members()))
"""
    assert output(nodes["n1"], role, body) == ["0", "0", "0", "3"]


@pytest.mark.parametrize("first", [IMPORT + PATCH, PATCH], ids=["imported before", "imported after"])
def test_holds_work_under_gevent_and_a_blocked_hub_loses_them(nodes, role, first):
    demand(None if find_spec("gevent") else "gevent is not installed")
    body = """
inside = []
def work(name):
    for _ in range(2):
        with polity.hold(name) as held:
            inside.append(name)
            assert held.wait(0.02) and inside.count(name) == 1
            inside.remove(name)
gevent.joinall([gevent.spawn(work, f"{role}{n % 3}") for n in range(6)], raise_error=True)
for _ in range(5):
    polity.hold(role, wait=False).acquire().release()
held = polity.hold(role, lease_s=2).acquire()
print(held.wait(1.5))
gevent.monkey.get_original("time", "sleep")(1.3)
print(held.lost.is_set(), held.valid)
held.release()
"""
    assert output(nodes["n1"], role, body, first=first) == ["True", "True", "False"]


def test_under_gevent_a_forked_child_neither_renews_nor_waits_for_its_parent(nodes, polities, role):
    demand(None if find_spec("gevent") else "gevent is not installed")
    body = """
polity.hold(role, lease_s=2).acquire()
gevent.spawn(polity.hold(role + "2").acquire)
while not polity.waiters(role + '2'):
    time.sleep(0.05)
if not os.fork():
    time.sleep(0.1)
    print("child")
time.sleep(60)
"""
    with polities[1].hold(role + "2") as other, program(nodes["n1"], role, body, first=PATCH) as parent:
        assert parent.stdout.readline() == "child\n"
        parent.send_signal(signal.SIGSTOP)
        other.release()
        with polities[1].hold(role, wait=20):
            assert polities[1].query_role(role + "2") is None


def test_kill_also_stops_pid_1_of_a_container(nodes, polities, role):
    wrapper = ("unshare", "--pid", "--fork", "--kill-child")
    is_allowed = subprocess.run([*wrapper, "true"], check=False, capture_output=True).returncode == 0
    demand(None if is_allowed else "no namespace for processes")
    body = """
with polity.hold(role, lease_s=2, kill=True):
    print(os.getpid())
    sum(range(10**12))  # keeps the interpreter lock
"""
    with program(nodes["n1"], role, body, wrapper=wrapper) as stubborn:
        assert stubborn.stdout.readline() == "1\n"
        with polities[1].hold(role, wait=20):
            assert stubborn.wait(0.5) == signal.SIGRTMAX


FROZEN = """
held = polity.hold(role, lease_s=2).acquire()
print(held.term)
sys.stdin.readline()
print(held.valid)
held.release()
"""


def test_a_waiter_replaces_a_frozen_holder_on_its_own_node(nodes, polities, role):
    with program(nodes["n1"], role, FROZEN) as frozen, ThreadPoolExecutor() as pool:
        assert frozen.stdout.readline() == "1\n"
        with connect(nodes["n1"]) as here:
            successor = pool.submit(here.hold(role, wait=30).acquire)
            with pytest.raises(TimeoutError):
                successor.result(2.5)  # longer than the lease, which the holder renews
            frozen.send_signal(signal.SIGSTOP)
            successor.result(30).release()
            with here.hold(role, wait=False) as held:
                frozen.send_signal(signal.SIGCONT)
                assert frozen.communicate("\n")[0] == "False\n"
                assert nodes["n1"].polity("run", role, "--", "true").returncode == 3
                assert (held.valid, polities[1].tenure(role).term) == (True, held.term)
    assert nodes["n1"].polity("run", role, "--", "true").returncode == 0


def test_the_lease_protects_a_live_holder_that_is_mistaken_for_frozen(polities, role, monkeypatch):
    monkeypatch.setattr(local_lock, "is_lease_expired_or_replaced", lambda *_: True)
    held = polities[0].hold(role).acquire()
    with ThreadPoolExecutor() as pool:
        with pytest.raises(Busy, match="not visible from here"):
            pool.submit(polities[0].hold(role, wait=False).acquire).result()
        assert polities[1].tenure(role).term == held.term
        polities[1].run_recall_election(role).result()
        with pytest.raises(Busy, match=r"previous holder .* may still be running"):
            pool.submit(polities[0].hold(role, wait=False).acquire).result()
    held.release()


def test_a_role_that_is_no_longer_used_leaves_no_file(nodes, polities, role):
    def path(name):
        return Path(file_of_role(str(nodes["n1"].state_dir), "polity", "n1", name, "run"))

    with polities[0].hold(role + "2"):
        with polities[0].hold(role):
            assert path(role).exists()
        wait_for(lambda: not path(role).exists(), 30, "the file to go")
        assert path(role + "2").exists()


@pytest.mark.parametrize("is_late", [False, True])
def test_under_eventlet_the_error_names_it(nodes, role, is_late):
    demand(None if find_spec("eventlet") else "eventlet is not installed")
    patch = "import eventlet; eventlet.monkey_patch()\n"
    body = """
from polity_cli import PolityError
for call in (polity.hold(role).acquire, lambda: polity.run_election(role).result(), polity.status):
    try:
        call()
    except PolityError as error:
        print("eventlet" in str(error))
"""
    if is_late:
        patch, body = "", f"polity.query_role(role)\n{patch}{body}"
    assert output(nodes["n1"], role, body, first=patch) == ["True"] * 3
