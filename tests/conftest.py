"""Options of the test suite, its marks, and the order of its tests."""

import fcntl
import gc
import os
import signal
import threading
from collections.abc import Generator, Iterator
from pathlib import Path
from random import Random

import pytest
from hypothesis import HealthCheck, settings

from polity_cli.roles.run import run_locks
from tests.proofs.simulation.quick import QUICK_SIMULATIONS
from tests.proofs.simulator.sessions import simulated as simulated
from tests.proofs.simulator.source import real_source as real_source

# Fixtures for all tests, and the hook that reports their logs.
from tests.support.clusters import (  # noqa: F401
    _module_clusters,
    cluster,
    pytest_runtest_makereport,
    shared_cluster,
    used_clusters,
)
from tests.support.privileges import sudo as sudo
from tests.support.suites import ROOT, SIMULATIONS, derived_marks

# On a starved machine, commands wait at a gate and stretch their limits (`core/operations/gate.py`). So that
# the load does not choose which code a test runs, the tests and all programs that they start see an idle
# machine.
os.environ["HOST_PROC"] = str(Path(__file__).with_name("support") / "idle_proc")
# By default, the search for garbage takes a fifth of the time of collecting and of simulations.
gc.set_threshold(50_000)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--regenerate-scenarios",
        action="store_true",
        help="rewrite tests/proofs/simulation/transcripts with what the current rules do; review the diff",
    )
    parser.addoption(
        "--schedules",
        type=int,
        default=400,
        help="random schedules per shape of electorate in tests/proofs/simulation (default %(default)s)",
    )
    parser.addoption(
        "--first-seed", type=int, default=0, help="seed of the first random schedule (default %(default)s)"
    )
    parser.addoption(
        "--voters", type=int, default=30, help="real agents in test_many_voters.py (default %(default)s)"
    )
    parser.addoption("--shuffle", metavar="SEED", help="run folders, files and tests in a random order")


def pytest_configure(config: pytest.Config) -> None:
    """Gives each process that runs tests a session, because the kernel divides the processor among sessions.

    Each agent has its own. In one session, all tests and their commands together would get no more than one
    agent, and a compiler of one test would starve the others. An idle process would lose its low priority.
    """
    if hasattr(config, "workerinput") and os.sched_getscheduler(0) != os.SCHED_IDLE:
        os.setsid()


# Each run draws the same examples, so that a failure can be repeated. To look for new ones, call
# `scripts/test --all --hypothesis-profile=random`.
_PATIENT = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])  # on a busy machine
settings.register_profile("seeded", _PATIENT, derandomize=True)
settings.register_profile("random", _PATIENT, max_examples=5000)
settings.load_profile("seeded")


@pytest.fixture
def unhurried_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a hold with a short wait hear the voters' answer, however busy the machine is."""
    monkeypatch.setattr("polity_cli.library.hold.OVERTIME_S", 60.0)


@pytest.fixture(scope="session", autouse=True)
def _signals_as_in_a_terminal() -> None:
    """Lets programs started by tests receive signals, also under `nohup` and in the background of a shell.

    Both start the tests with ignored signals. Child processes inherit that, but they do not inherit handlers.
    """
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)


@pytest.fixture(scope="session", autouse=True)
def _without_this_machines_token() -> Iterator[None]:
    """Keeps the tests from finding the RPC token if this machine is a protected node."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("polity_cli.core.config.settings._PROTECTION_FILES", ("/nonexistent", "/nonexistent"))
        yield


@pytest.fixture(scope="module", autouse=True)
def _without_earlier_garbage() -> None:
    """Closes the files that earlier modules have left to the garbage collector, which rarely runs here."""
    gc.collect(generation=1)


@pytest.fixture(scope="module", autouse=True)
def _leaves_no_reporter() -> Iterator[None]:
    """Fails a module that leaves a service's reporter running. Later clusters have the same addresses."""
    earlier = set(threading.enumerate())
    yield
    for thread in set(threading.enumerate()) - earlier:
        if thread.name == "polity reporter":
            thread.join(30)
            assert not thread.is_alive(), (
                "a test of this file has left a service that still reports to its agent"
            )


@pytest.fixture(autouse=True)
def _without_earlier_locks() -> None:
    """Keeps the locks that earlier tests have left open from counting against MAX_PROCESS_SOCKETS."""
    run_locks._process_sockets.clear()


_SIMULATIONS = {ROOT / folder for folder in SIMULATIONS}
_LONGEST = frozenset(
    Path(__file__).parent / name
    for name in (
        "real/cluster/test_lock_defaults.py",
        "real/cluster/test_role_states.py",
        "real/cluster/test_run.py",
        "real/cluster/test_runbooks.py",
        "real/cluster/test_stored_state.py",
        "real/hosts/test_catch_up.py",
        "real/hosts/test_cron_jobs.py",
        "real/hosts/test_debian.py",
        "real/hosts/test_election_guide.py",
        "real/hosts/test_groups.py",
        "real/hosts/test_jobs.py",
        "real/hosts/test_one_connection.py",
        "real/hosts/test_rejoining.py",
        "real/hosts/test_replacement.py",
        "real/hosts/test_service.py",
        "real/hosts/test_stopped_upgrade.py",
        "real/hosts/test_upgrade.py",
        "real/samples/test_playbook.py",
        "real/samples/test_reboot.py",
    )
)
"""Files that keep a process busy for minutes. If they started late, the others would wait for them."""


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leaves the long simulations out of the quick tests, unless an argument names their folder."""
    folder = collection_path if collection_path in _SIMULATIONS else collection_path.parent
    if "not slow" not in config.option.markexpr or folder not in _SIMULATIONS:
        return None
    is_named = any((config.invocation_params.dir / argument).resolve() == folder for argument in config.args)
    if is_named or any(path.is_relative_to(collection_path) for path in QUICK_SIMULATIONS):
        return None
    return True


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Lets one process compile a module for all. They start together, so each would do that by itself."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Adds the marks that follow from others, and runs long tests first so that quick ones fill the gaps."""

    def turn(item: pytest.Item) -> int:
        if item.get_closest_marker("alone"):
            return 3
        if item.path in _LONGEST:
            return -1
        if item.get_closest_marker("serf"):
            return 0
        return 1 if item.get_closest_marker("slow") else 2

    for item in items:
        if "used_clusters" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.serf)
        for name in derived_marks(item.nodeid, {mark.name for mark in item.iter_markers()}):
            item.add_marker(name)
    if seed := config.option.shuffle:
        # The tests of a file stay together, because they share clusters.
        items.sort(key=lambda item: [Random(seed + node.nodeid).random() for node in item.listchain()])
    items.sort(key=turn)


def pytest_collection_finish() -> None:
    """Hides the collected tests from the garbage collector, whose passes over them stall each thread."""
    gc.collect()
    gc.freeze()
