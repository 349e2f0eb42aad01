"""Which roles `polity run` takes over from a dead node, without any configuration."""

import os
import signal
from contextlib import ExitStack, suppress

import pytest

from polity_cli.system.processes import children
from tests.real.cluster.commands import KINDS, NO, OK, age_leases, ask, bootstrapped, start
from tests.real.cluster.runs import clock, end, pid_in, running

DAY_S = 86400


def cut_power(node, runs):
    """Kills the node first, so that its runs cannot give their roles back."""
    node.kill()
    for run in runs:
        watchdogs = children(run.pid)
        commands = [pid for watchdog in watchdogs for pid in children(watchdog)]
        for pid in (run.pid, *watchdogs, *commands):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("voters", KINDS)
@pytest.mark.parametrize("is_back", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["dead", "back"])
def test_a_nightly_job_runs_the_night_after_its_node_died(cluster, tmp_path, voters, is_back):
    nodes = bootstrapped(cluster(3, voters=voters), "--min-votes", "2")
    n1, n2, _ = nodes.nodes
    line = ("backup", "--conflict-exit-code", "0", "--slot-id")
    with running(n1, *line, "2026-11-24", "--", *clock(tmp_path / "pid")) as run:
        pid_in(tmp_path / "pid")
        cut_power(n1, [run])
    for node in nodes.nodes:
        age_leases(node, DAY_S)
    if is_back:
        start(n1)
        nodes.wait_converged()
    with ExitStack() as stack:
        # Without n1, whose own run would find what the killed run has left.
        runs = [
            stack.enter_context(running(node, *line, "2026-11-25", "--", "echo", "ran"))
            for node in nodes.nodes[1:]
        ]
        ended = [end(run, 90) for run in runs]
    assert sorted((code, out) for code, out, _ in ended) == [(OK, ""), (OK, "ran\n")], ended
    lost, ran = ask(n2, "slots", "backup").data["slots"]
    assert (lost["slot"], lost["node"], lost["exit_code"]) == ("2026-11-24", "n1", None)
    assert (ran["slot"], ran["exit_code"]) == ("2026-11-25", 0)
    assert "was interrupted" in n2.polity("slots", "backup").stdout.splitlines()[0]


@pytest.mark.slow
def test_a_change_of_the_voters_does_not_make_a_service_wait_for_another_roles_lease(cluster, tmp_path):
    n1, n2, n3 = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2").nodes
    service = ("web", "--service", "--lease", "10", "--")
    with ExitStack() as stack:
        nightly = stack.enter_context(running(n2, "nightly", "--lease", "3600", *clock(tmp_path / "nightly")))
        stack.callback(cut_power, n2, [nightly])
        holder = stack.enter_context(running(n1, *service, *clock(tmp_path / "web")))
        pid_in(tmp_path / "nightly")
        pid_in(tmp_path / "web")
        cut_power(n1, [holder])
        removed = ask(n2, "voters", "remove", n1.name)
        assert removed.code == OK, removed
        code, out, err = end(stack.enter_context(running(n3, *service, "echo", "ran")))
    assert (code, out) == (OK, "ran\n"), err


@pytest.mark.release
def test_only_roles_that_need_a_lease_are_taken_from_dead_nodes(cluster, tmp_path):
    nodes = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2")
    holder, taker, _ = nodes.nodes
    options = {"run": (), "slot": ("--slot-id", "1"), "keep": ("--keep",), "inspected": ()}
    with ExitStack() as stack:
        runs = [
            stack.enter_context(running(holder, role, *words, "--", *clock(tmp_path / role)))
            for role, words in options.items()
        ]
        assert holder.polity("elect", "elected").returncode == OK
        assert holder.polity("run", "kept", "--keep", "--", "true").returncode == OK
        assert taker.polity("elect", "transferred").returncode == OK
        assert taker.polity("transfer", "transferred", "--to", holder.name).returncode == OK
        for role in options:
            pid_in(tmp_path / role)
        cut_power(holder, runs)
    for node in nodes.nodes:
        age_leases(node, DAY_S)
    taken = ("run", "slot")
    attempts = dict.fromkeys((*taken, "keep", "kept", "elected", "transferred"), ())
    attempts["inspected"] = ("--no-take-over",)
    with ExitStack() as stack:
        takers = {
            role: stack.enter_context(running(taker, role, *words, "--", "true"))
            for role, words in attempts.items()
        }
        ended = {role: end(run, 90) for role, run in takers.items()}
    codes = {role: code for role, (code, _, _) in ended.items()}
    assert codes == {role: OK if role in taken else NO for role in attempts}, ended
