"""`Polity.hold` as a decorator. `tests/testing/test_contract.py` also runs it on real agents."""

import asyncio
import inspect
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from polity_cli import BadInput, Busy, LostElection, RoleLost
from polity_cli.system.threads import run_in_thread
from polity_cli.testing import FakeCluster


@pytest.fixture
def nodes():
    with FakeCluster() as made:
        yield made


@pytest.fixture
def polity(nodes):
    return nodes.connect()


def test_each_call_has_its_own_term_and_releases_the_role_even_if_it_fails(polity):
    @polity.hold("a")
    def divide(x, *, by):
        """Divides."""
        return x / by, polity.tenure("a").term

    assert polity.roles() == {}
    assert divide(6, by=3) == (2, 1)
    with pytest.raises(ZeroDivisionError):
        divide(6, by=0)
    assert polity.query_role("a") is None
    assert divide(6, by=2) == (3, 5)
    assert (divide.__name__, divide.__doc__) == ("divide", "Divides.")
    assert str(inspect.signature(divide)) == "(x, *, by)"


def test_the_arguments_of_the_hold_apply_to_each_call(nodes, polity):
    both = threading.Barrier(2, timeout=30)
    with ThreadPoolExecutor(2) as pool:
        meet = polity.hold("a", max=2)(lambda _: both.wait())
        assert sorted(pool.map(meet, range(2))) == [0, 1]
    nodes.grant("b", "n2")
    with pytest.raises(LostElection):
        polity.hold("b", wait=False)(pytest.fail)("it ran without the lock")


def test_tasks_take_turns_in_an_async_method(polity):
    class Counter:
        value = 0

        @polity.hold("a")
        async def add(self):
            before = self.value
            await asyncio.sleep(0.01)
            self.value = before + 1
            return self.value

    async def main(counter):
        return await asyncio.gather(*(counter.add() for _ in range(5)))

    assert inspect.iscoroutinefunction(Counter.add)
    assert sorted(asyncio.run(main(Counter()))) == [1, 2, 3, 4, 5]


def test_a_loss_cancels_an_async_function_and_is_raised_after_a_plain_one(nodes, polity):
    @polity.hold("a")
    async def forever():
        nodes.grant("a", "n2")
        await asyncio.Event().wait()

    with pytest.raises(RoleLost):
        asyncio.run(forever())
    with pytest.raises(RoleLost):
        polity.hold("b")(nodes.grant)("b", "n2")


@pytest.mark.parametrize("where", ["main thread", "other thread", "task"])
def test_a_recursive_call_is_refused_instead_of_waiting_for_itself(polity, where):
    @polity.hold("a", reason="outer")
    def plain():
        plain()

    @polity.hold("a", reason="outer")
    async def coroutine():
        await coroutine()

    call = {
        "main thread": plain,
        "other thread": lambda: run_in_thread("caller", plain).result(30),
        "task": lambda: asyncio.run(coroutine()),
    }[where]
    with pytest.raises(Busy, match="already holds a") as busy:
        call()
    assert busy.value.reason == "outer"


def generator():
    yield


async def async_generator():
    yield


class Generating:
    def __call__(self):
        yield


@pytest.mark.parametrize(
    "function", [generator, async_generator, partial(generator), contextmanager(generator), Generating()]
)
def test_a_generator_function_is_refused(polity, function):
    with pytest.raises(BadInput, match="generator function"):
        polity.hold("a")(function)


def test_a_slot_and_what_is_no_function_are_refused(polity):
    with pytest.raises(BadInput, match="only the first call"):
        polity.hold("a", slot="2027-01-03")(print)
    with pytest.raises(TypeError, match="only decorate a function"):
        polity.hold("a")(property(print))


def test_a_coroutine_behind_a_plain_wrapper_does_not_escape_the_lock(polity):
    with pytest.raises(BadInput, match="returned a coroutine"):
        polity.hold("a")(lambda: asyncio.sleep(0))()


_TYPED = """
from polity_cli import Polity, RoleTaken

@Polity().hold("a")
def plain(x: int, *, y: str = "") -> bytes: return b""

@Polity().hold("a")
async def coroutine(x: int) -> bytes: return b""

async def main(taken: RoleTaken) -> tuple[bytes, bytes, str]:
    plain("wrong")
    await coroutine(1, y="")
    return plain(1, y=""), await coroutine(1), taken.reason
"""


@pytest.mark.slow
def test_a_type_checker_keeps_the_signature(tmp_path):
    (program := tmp_path / "program.py").write_text(_TYPED)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", str(program)]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True)
    first, second = (line for line in done.stdout.splitlines() if ": error: " in line)
    assert 'Argument 1 to "plain" has incompatible type "str"' in first
    assert 'Unexpected keyword argument "y" for "coroutine"' in second
