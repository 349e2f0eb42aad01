"""Event loops, and the threads that do their blocking calls."""

import asyncio
import threading
import weakref

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.loop import EventLoop, Worker


def test_calls_run_in_order_in_one_daemon_thread_and_an_error_reaches_its_caller():
    async def main():
        worker, seen = Worker("test"), []
        calls = [worker.run(seen.append, 1), worker.run(int, "x"), worker.run(seen.append, 2)]
        assert worker.unfinished == 3
        first, last = await asyncio.gather(*(worker.run(threading.current_thread) for _ in range(2)))
        assert first is last
        assert first.daemon
        assert (seen, type(calls[1].exception()), worker.unfinished) == ([1, 2], ValueError, 0)

    asyncio.run(main())


def test_a_cancelled_call_is_dropped_if_it_has_not_started():
    async def main():
        worker, disk, seen = Worker("test"), threading.Event(), []
        worker.run(disk.wait, 20)
        worker.run(seen.append, "cancelled").cancel()
        disk.set()
        await worker.run(seen.append, "kept")
        assert (seen, worker.unfinished) == (["kept"], 0)

    asyncio.run(main())


def test_callers_share_a_call_in_progress_and_none_cancels_it():
    disk, calls = threading.Event(), []

    def count():
        disk.wait(20)
        calls.append(None)
        return len(calls)

    async def main():
        worker = Worker("test")
        first, impatient, last = (worker.share(count) for _ in range(3))
        impatient.cancel()
        disk.set()
        assert [await first, await last, await worker.share(count)] == [1, 1, 2]

    asyncio.run(main())


def test_an_idle_worker_keeps_no_result():
    async def main():
        return weakref.ref(await worker.run(threading.Event))

    worker = Worker("test")
    result = asyncio.run(main())
    wait_for(lambda: result() is None, 5, "the result to be freed")


def test_the_thread_exits_after_stop_or_without_its_worker():
    async def main():
        return [await it.run(threading.current_thread) for it in (kept, Worker("dropped"))]

    kept, last = Worker("kept"), []
    threads = asyncio.run(main())
    kept.stop(then=lambda: last.append(threading.current_thread()))
    wait_for(lambda: not any(thread.is_alive() for thread in threads), 5, "the threads to exit")
    assert last == threads[:1]


def test_a_loop_may_be_called_before_it_runs_and_after_it_has_stopped():
    loop, seen = EventLoop(), []
    loop.call(seen.append, "early")
    loop.stop()
    loop.run(asyncio.sleep(600))
    loop.call(seen.append, "late")
    assert seen == ["early"]


def test_a_loop_raises_the_error_of_a_task_without_an_exception_group():
    async def fail():
        raise MemoryError

    async def main():
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())

    with pytest.raises(MemoryError):
        EventLoop().run(main())
