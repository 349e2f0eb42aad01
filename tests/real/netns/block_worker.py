"""A program whose threads or tasks take turns in blocks, and record each step. `blocks_storm.py` starts it.

A block stays until its loss while the file `stay` exists. It goes on for a moment after a loss, as real work
does; with the file `ignore`, until that file is gone. USR1 forks a child that lives on.
"""

import argparse
import asyncio
import logging
import os
import random
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

from polity_cli import Polity, RoleLost
from polity_cli.roles.run.acquiring import earlier_work
from polity_cli.roles.run.handover import Wait
from polity_cli.system.clock import boottime_s

ROLE = "blocks"
LEASE_S = 3
NOBODY = 65534
_CONTENDERS = 2
_STEP_S = 0.01
_WIND_DOWN_S = 0.25
BUGS = {"no wait for the earlier block": (earlier_work, "wait_for_runs", lambda *args, **kwargs: Wait())}


class Worker:
    def __init__(self, options):
        self._options = options
        self._record = os.open(options.folder / "steps", os.O_WRONLY | os.O_APPEND)
        self._folder = os.open(options.folder, os.O_RDONLY)
        self._holds = {}

    def run(self):
        if self._options.nobody:  # only now, because the checkout may be private to root
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)
        signal.signal(signal.SIGUSR1, lambda *_: self._fork())
        polity = Polity.connect(vote=False)
        if self._options.tasks:
            asyncio.run(self._run_tasks(polity))
        for number in range(_CONTENDERS):
            threading.Thread(target=self._run_thread, args=(polity, number), daemon=True).start()
        while True:  # not `pause`: the signal may reach another thread
            time.sleep(0.05)

    def _hold(self, polity, number):
        self._holds[number] = polity.hold(ROLE, lease_s=self._options.lease, kill=self._options.kill)
        return self._holds[number]

    def _run_thread(self, cluster_id, number):
        while True:
            with suppress(RoleLost), self._hold(cluster_id, number) as held:
                for _ in self._work(held, number):
                    time.sleep(_STEP_S)
                self._wind_down(held, number)

    async def _run_tasks(self, cluster_id):
        await asyncio.gather(*(self._run_task(cluster_id, number) for number in range(_CONTENDERS)))

    async def _run_task(self, cluster_id, number):
        while True:
            with suppress(RoleLost):
                async with self._hold(cluster_id, number) as held:
                    try:
                        for _ in self._work(held, number):
                            await asyncio.sleep(_STEP_S)
                    finally:
                        self._wind_down(held, number)

    def _work(self, held, number):
        until_s = boottime_s() + random.choice((0, 0.02, 0.1))
        while self._step(held, number) and (boottime_s() < until_s or self._is_told("stay")):
            yield

    def _wind_down(self, held, number):
        until_s = boottime_s() + _WIND_DOWN_S
        while not self._step(held, number) and (boottime_s() < until_s or self._is_told("ignore")):
            time.sleep(_STEP_S)

    def _step(self, held, number):
        at_s = boottime_s()  # first: a hold that is valid after a pause was valid before it
        is_valid, options = held.valid, self._options
        line = f"{at_s} {held.term} {options.name} {os.getpid()} {number} {is_valid:d} {options.kill:d}\n"
        os.write(self._record, line.encode())
        return is_valid

    def _is_told(self, what):
        return os.access(what, os.F_OK, dir_fd=self._folder)

    def _fork(self):
        if os.fork():
            return
        for number, held in self._holds.items():
            if held.valid:
                self._step(held, number)
            held.release()
        while True:
            signal.pause()


def _crash(failure):
    threading.__excepthook__(failure)
    os._exit(1)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("name")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--bug", choices=BUGS)
    parser.add_argument("--lease", type=int, default=LEASE_S)
    for flag in ("--tasks", "--nobody", "--kill"):
        parser.add_argument(flag, action="store_true")
    arguments = parser.parse_args()
    if arguments.bug:
        setattr(*BUGS[arguments.bug])
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {arguments.name} %(message)s")
    threading.excepthook = _crash
    Worker(arguments).run()
