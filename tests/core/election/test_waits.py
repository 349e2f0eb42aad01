"""Which commands wait for a slow agent, and what an election shows while it waits."""

from contextlib import closing
from threading import get_ident
from unittest.mock import Mock

import pytest

from polity_cli.api import Polity
from polity_cli.cli.common.progress import ProgressLine
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.core.consensus import messages as m
from polity_cli.monitoring.status.status import Status
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import CommandSpec, RunSpec
from polity_cli.system import waits
from tests.proofs.simulation.slow_agents import SPARE, Site, elect
from tests.proofs.simulator.ports import SimPort
from tests.real.cluster.commands import OK, ask, ok


@pytest.fixture
def three(simulated, monkeypatch):
    """Three voters. `patient` has the index in `sent` of each request that may wait for a slow agent."""
    made = simulated(3)
    made.patient = []
    monkeypatch.setattr(SimPort, "allow_slow_agent", lambda *_: made.patient.append(len(made.sent)))
    return made


def acquire(cluster, **options):
    run = Run(RunSpec("job", CommandSpec(("true",)), **options), Mock(), cluster.client("n1"), Frontend())
    with closing(run.acquire().lock):
        pass


def test_a_lock_waits_for_its_agent_only_until_it_has_won(three):
    acquire(three)
    assert isinstance(three.sent[three.patient[-1]], m.Stand)


def test_the_standby_of_a_service_does_not_wait_for_its_agent(three):
    acquire(three, wait=True, is_service=True)
    assert not three.patient


def test_an_election_of_the_library_waits_for_its_agent(three, monkeypatch):
    with Polity() as polity:
        monkeypatch.setattr(Polity, "_client", three.client("n1"))
        polity.run_election("job").result()
    assert three.patient


def test_the_library_waits_for_its_agent_to_read_a_role_but_not_to_release_it(three, monkeypatch):
    three.session("n1").elect("job")
    with Polity() as polity:
        monkeypatch.setattr(Polity, "_client", three.client("n1"))
        polity.run_recall_election("job").result()
        assert not three.patient
        polity.tenure("job")
        assert three.patient


@pytest.mark.parametrize("is_once", [True, False])
def test_the_status_command_waits_for_its_agent_but_a_scrape_does_not(three, is_once):
    Status(three.settings("n1"), is_once=is_once, client=three.client("n1")).read()
    assert bool(three.patient) == is_once


def test_a_maintenance_command_waits_for_its_agent(three):
    invocation = Mock(client=lambda: three.client("n1"), interruption=None)
    retry_loop_for(invocation).until(lambda session: session.tenure_of("job").holder)
    assert three.patient


@pytest.mark.parametrize("has_ledger", [True, False])
def test_the_progress_line_does_not_blame_the_voters_for_a_slow_agent(
    monkeypatch, tmp_path, capsys, has_ledger
):
    def command(session):
        session.voters.watch = ProgressLine(verbose=True, started=0.0)
        elect(session)

    site = Site(patch=monkeypatch, folder=str(tmp_path), seed=0)
    if not has_ledger:
        site.become_another_user()
    site.stall([SPARE], 4)
    site.run([SPARE], command)
    shown = capsys.readouterr().err
    assert "waiting for this node's polity agent" in shown
    assert "no answer" not in shown


def test_a_take_over_shows_that_it_waits_for_the_holder(three, monkeypatch):
    monkeypatch.setattr(waits, "_observed_thread", get_ident())
    shown = []
    three.session("n1").elect("report")
    three.kill("n1")
    three.at(3, lambda: shown.append(waits.innermost_wait(0)))
    three.before("ended", lambda: shown.append(waits.innermost_wait(0)))
    three.before("leases", lambda: shown.append(waits.innermost_wait(0)))
    elect(three.session("n2"))
    assert shown == ["confirmation that n1 is gone"] * 2 + ["the voters"]


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.timeout(300)
def test_commands_in_a_large_cluster_wait_for_a_hung_agent_and_then_succeed(cluster):
    holder, node, *_ = cluster(12, voters="agent").nodes
    ok(ask(holder, "elect", "report", "--wait"))
    holder.leave()
    holder.kill()
    node.pause_voter()
    assert ok(ask(node, "elect", "vacant")).data["seconds"] > 4
    assert ok(ask(node, "elect", "report", "--take-over")).data["previous_holder"] == holder.name
    assert node.polity("run", "lock", "--", "true").returncode == OK
