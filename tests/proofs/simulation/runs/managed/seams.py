"""Leads the shipped code to the simulated machine wherever it would reach systemd or the kernel."""

import sys
import threading
from functools import partial
from types import SimpleNamespace

from polity_cli.core.client.client import Client
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.confirmer import Confirmer
from polity_cli.roles.run.process.checker import Checker
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.work_lock import WorkLock
from polity_cli.services.units.resources import cgroup, disk_jobs, engines, login_sessions, stack_watch
from polity_cli.services.units.resources.address_keeper import AddressKeeper
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.system import files, logind, processes, systemd, systemd_signals, threads
from polity_cli.system.stop import Wakeup
from tests.proofs.simulation.runs.managed import stand_ins
from tests.proofs.simulation.runs.managed import threads as virtual
from tests.proofs.simulation.runs.process import current


def set_up(patch, environment, machines):
    def here():
        current().check_alive()
        return machines[current().node]

    _replace_threads(patch, environment.machines)
    _replace_system(patch, here)
    _replace_outside_work(patch, environment, here)
    _delay_after_threads(patch, here)
    _listen_in(patch, here)


def _replace_threads(patch, clocks):
    def start_thread(name, function, *arguments):
        current().check_alive()
        Client.dialer.start_thread(name, partial(function, *arguments))

    _replace_in_units(patch, threads.start_thread, start_thread)
    patch.setattr(threads, "start_thread", start_thread)
    _replace_in_units(patch, threading, SimpleNamespace(Lock=virtual.Lock))
    _replace_in_units(patch, Wakeup, partial(virtual.Wakeup, clocks))


def _replace_system(patch, here):
    listener = SimpleNamespace(is_connected=True, subscribe=lambda hear: here().systemd.subscribe(hear))
    patch.setattr(systemd_signals, "listener", listener)
    patch.setattr(systemd, "run", lambda *words, **_: here().run(*words))
    patch.setattr(cgroup, "processes_in", lambda groups: here().processes_in(groups))
    patch.setattr(cgroup, "is_stop_command", lambda pid: False)
    patch.setattr(processes, "signal_all", lambda pids, number: here().signal_all(pids, number))
    patch.setattr(disk_jobs, "command_processes", lambda runner: here().disk_job.pids)
    patch.setattr(processes, "describe", str)
    patch.setattr(Mount, "of", lambda unit: stand_ins.Mount(here(), unit))
    _replace_in_units(patch, AddressKeeper, stand_ins.AddressKeeper)
    _replace_in_units(patch, Checker, lambda check, _, probes: stand_ins.Checker(here(), check))


def _replace_outside_work(patch, environment, here):
    patch.setattr(logind, "sessions", lambda: list(here().logind.workers.values()))
    patch.setattr(login_sessions, "CLAIMS", f"{environment.folder}/claims")  # only one node adopts
    patch.setattr(login_sessions, "are_used_by", lambda state: False)  # the model runs no shell scripts
    patch.setattr(login_sessions, "_remove_old_claims", lambda: None)
    patch.setattr(engines, "_modification_times", lambda: here().docker.traces)
    patch.setattr(stack_watch, "start_time", lambda pid: here().docker.start_time(pid))


def _delay_after_threads(patch, here):
    """Let a new thread get its first answer before the thread that has started it goes on."""
    shipped = Confirmer.start

    def start(confirmer):
        shipped(confirmer)
        here().lose_processor()

    patch.setattr(Confirmer, "start", start)


def _listen_in(patch, here):
    """Show the judges what leaves a supervisor: its files, its report, and its reasons for the role's log."""

    def before(owner, name, hear):
        shipped = getattr(owner, name)

        def heard(*arguments, **options):
            hear(*arguments, **options)
            return shipped(*arguments, **options)

        patch.setattr(owner, name, heard)

    def on_file(path, *_):
        if path.endswith("/permit"):
            here().on_permit()

    before(files, "replace", on_file)
    before(Reporter, "_send", lambda reporter: here().checker.on_report(reporter._work))
    before(WorkLock, "release", lambda *_: here().on_lock_release())
    before(HeldRole, "release", lambda _, reason, **__: here().checker.on_releasing(reason))


def _replace_in_units(patch, shipped, stand_in):
    name = shipped.__name__
    for path, module in list(sys.modules.items()):
        if path.startswith("polity_cli.services.units.") and vars(module).get(name) is shipped:
            patch.setattr(module, name, stand_in)
