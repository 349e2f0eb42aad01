"""Many tasks of one process that wait for the same lock."""

import asyncio
import os
import threading

import pytest

from polity_cli import Busy, ElectionAborted, LostElection
from polity_cli.devcluster import wait_for
from tests.real.cluster.holds import connect, waiting
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role

pytestmark = pytest.mark.slow


async def start_tasks(polity, role, names, served, **options):
    async def take(name):
        async with polity.hold(role, **options):
            served.append(name)

    tasks = [asyncio.create_task(take(name)) for name in names]
    await asyncio.sleep(0)
    return tasks


def wait_until_queued(nodes, role, node):
    wait_for(lambda: node in waiting(nodes["n3"], role), 60, f"{node} to wait")


def resources():
    return threading.active_count() + len(os.listdir("/proc/self/fd"))


def test_waiters_need_no_threads_or_files_and_keep_their_order_when_some_cancel(nodes, polities, role):
    async def main():
        async with polities[0].hold(role):
            before = resources()
            tasks = await start_tasks(polities[1], role, range(300), served)
            wait_until_queued(nodes, role, "n2")
            assert resources() - before < 50
            cancelled = [task for number, task in enumerate(tasks) if number % 10 != 9]
            for task in cancelled:
                task.cancel()
            await asyncio.wait(cancelled)
        await asyncio.gather(*tasks[9::10])

    served = []
    asyncio.run(main())
    assert served == list(range(9, 300, 10))


def test_another_node_gets_its_turn_before_the_queue_is_empty(nodes, polities, role):
    async def main():
        async with polities[0].hold(role):
            tasks = await start_tasks(polities[0], role, range(20), served)
            tasks += await start_tasks(polities[1], role, ["other"], served)
            wait_until_queued(nodes, role, "n2")
        await asyncio.gather(*tasks)

    served = []
    asyncio.run(main())
    assert served.index("other") < 10


@pytest.mark.usefixtures("unhurried_holds")
@pytest.mark.parametrize(("holder", "error"), [(0, LostElection), (1, Busy)])
def test_a_queued_waiter_times_out_with_the_cause(nodes, polities, role, holder, error):
    async def main():
        async with polities[holder].hold(role):
            (patient,) = await start_tasks(polities[1], role, ["patient"], served)
            wait_until_queued(nodes, role, "n2")
            for task in await start_tasks(polities[1], role, range(20), served, wait=1):
                with pytest.raises(error):
                    await task
        await patient

    served = []
    asyncio.run(main())
    assert served == ["patient"]


def test_queued_waiters_use_all_seats_and_no_more(polities, role):
    async def take(all_seated):
        async with polities[0].hold(role, max=3) as held:
            assert held.seat not in seats
            seats.add(held.seat)
            await all_seated.wait()
            seats.remove(held.seat)
            return held.seat

    async def main():
        all_seated = asyncio.Barrier(3)
        return await asyncio.gather(*(take(all_seated) for _ in range(12)))

    seats = set()
    assert sorted(asyncio.run(main())) == sorted([1, 2, 3] * 4)


def test_close_aborts_waiters_that_are_queued_behind_another_client(nodes, polities, role):
    async def main():
        async with polities[0].hold(role):
            (first,) = await start_tasks(polities[1], role, ["first"], served)
            with connect(nodes["n2"]) as closed:
                tasks = await start_tasks(closed, role, range(5), served)
            for task in tasks + await start_tasks(closed, role, ["late"], served):
                with pytest.raises(ElectionAborted):
                    await task
        await first

    served = []
    asyncio.run(main())
    assert served == ["first"]
