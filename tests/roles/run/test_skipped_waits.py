"""The next holder skips its wait for a lease if, and only if, all earlier work is known to have ended.

Each scenario leaves the role vacant, with a lease of about a minute. A run on n3 then shows whether it waits.
Each place that marks a role as released, or records the end of a command, has an injected bug in `BUGS`.
Two places need more than that: see `process/test_watchdog.py` for the watchdog, and the injected bug
`the_lock_is_given_back_before_the_check` for the moment at which a supervisor releases its work lock.
"""

from contextlib import closing
from functools import partial
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from polity_cli.cli.roles import resign as resign_command
from polity_cli.core.config.only_if import check_failed
from polity_cli.core.consensus import rescue
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import Drained, NoQuorum, NotFit, SerfUnreachable
from polity_cli.roles.run.acquiring import earlier_work, first_lease, permission
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.releasing import abandoned_roles
from polity_cli.roles.run.releasing.release import Releaser
from polity_cli.roles.run.spec import BlockSpec, Bounds, CommandSpec, RunSpec
from polity_cli.roles.run.waiting.unfit import UnfitStandby
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.roles.run.work_lock import WorkLock, free, unblock
from polity_cli.services.maintenance.pause import resume
from polity_cli.services.units.supervisor.role_keeper import RoleKeeper
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.testing import FakeCluster
from polity_cli.testing.blocks import FakeRun
from tests.support.commands import environment
from tests.support.edits import edit

LOCK = RunSpec("job", CommandSpec(("true",)))
HALTING = LOCK._replace(keep=True, releases_on_success=True)
LEASE_S = Bounds().lease_s
WITH_SURVIVORS = Ended(137, may_run_on=True)


@pytest.fixture
def cluster(simulated, monkeypatch):
    monkeypatch.setattr(resign_command.terminal, "never_wait_for_stderr", Mock())
    return simulated(3)


def new_run(cluster, node="n1", spec=LOCK, work=None):
    return closing(Run(spec, work or Mock(RunWork), cluster.client(node), Frontend()))


def work_on_n2(cluster):
    n2 = cluster.session("n2")
    n2.elect("job", leased=True)
    n2.leases.renew("job", 1, LEASE_S, deadline=Deadline(5))


def recall_from_n2(cluster, *, has_ended=False):
    work_on_n2(cluster)
    cluster.session("n2").recall("job", released=has_ended)


def fail_next(cluster, method):
    cluster.before(method, Mock(side_effect=NoQuorum("no answer")))


# A winner that starts nothing.


def drained_winner(cluster, *, has_ended=False):
    recall_from_n2(cluster, has_ended=has_ended)
    cluster.before("elect", cluster.session("n1").elect, mark_of("n1"))
    with new_run(cluster) as run, pytest.raises(Drained):
        run.execute()
    assert run.was_released


def winner_gives_up_while_waiting(cluster):
    recall_from_n2(cluster)
    fail_next(cluster, "leases")
    with new_run(cluster) as run, pytest.raises(NoQuorum):
        run.execute()


def winner_gives_up_after_its_confirmation(cluster):
    with new_run(cluster) as run:
        run.acquire()
        run.abandon()


def winner_becomes_ineligible_while_waiting(cluster):
    """It must keep the role until n2's lease has expired, because it then marks the role as released."""
    recall_from_n2(cluster)
    work = Mock(RunWork)
    work.check_eligible.side_effect = [None, check_failed("no disk", "no disk", "mount it")]
    with new_run(cluster, work=work) as run, pytest.raises(NotFit):
        run.execute()


def winner_is_recalled_before_its_confirmation(cluster):
    def recall():
        cluster.session("n2").recall("job")
        fail_next(cluster, "elect")

    cluster.before("renew", recall)
    with new_run(cluster) as run, pytest.raises(NoQuorum):
        run.execute()


def role_is_moved_to_an_ineligible_standby(cluster):
    work_on_n2(cluster)
    cluster.session("n2").transfer("job", "n1")
    UnfitStandby(Frontend()).on_unfit(cluster.session("n1"), LOCK._replace(wait=True), "no disk")


# A holder whose work has started.


def holder_is_recalled(cluster):
    with new_run(cluster) as run:
        run.acquire()
    cluster.session("n2").recall("job")


def command_ends(cluster, ended, *, keep=False, is_recalled=False, has_serf=True):
    with new_run(cluster, spec=LOCK._replace(keep=keep)) as run:
        held = run.acquire()
        if is_recalled:
            cluster.session("n2").recall("job")
        if not has_serf:
            run.held.client.close()
            cluster.serf_errors += [SerfUnreachable("no answer")] * 100
        run.release(held, ended)
        cluster.serf_errors.clear()
    if keep or not has_serf:
        cluster.session("n2").recall("job")
    elif not is_recalled:
        cluster.kill("n1")  # so that only the vacancy can show that the command has ended


def holder_is_killed(cluster, work, *, has_term=True):
    with new_run(cluster, spec=LOCK._replace(work=work)) as run:
        held = run.acquire()
        if not has_term:
            held.note_survivors()
    abandoned_roles.release_abandoned(cluster.session("n1"), cluster.settings("n1"))


def command_halts(cluster, ended):
    with new_run(cluster, spec=HALTING) as run:
        run.release(run.acquire(), ended)
    cluster.session("n2").recall("job")


def halting_run_is_killed(cluster, *, has_ended):
    work = Mock(RunWork, run=Mock(side_effect=SystemExit))
    with new_run(cluster, spec=HALTING, work=work) as run:
        with pytest.raises(SystemExit):
            run.execute()
        if has_ended:
            run.lock.note_idle()  # as its watchdog does
    abandoned_roles.release_abandoned(cluster.session("n1"), cluster.settings("n1"))
    cluster.session("n2").recall("job")


def block_is_killed_while_waiting(cluster):
    recall_from_n2(cluster)
    fail_next(cluster, "leases")
    with new_run(cluster, spec=LOCK._replace(work=BlockSpec())) as run, pytest.raises(NoQuorum):
        run.acquire()
    abandoned_roles.release_abandoned(cluster.session("n1"), cluster.settings("n1"))


def service_does_not_stop(cluster):
    with new_run(cluster) as run:
        keeper = RoleKeeper(Mock(), Mock())
        keeper.renewals = Mock(held=run.acquire())
        keeper.dropping(WITH_SURVIVORS).work(Stop())


# An operator's commands.


def resign(cluster, *options):
    work_on_n2(cluster)
    variables = environment(SERF_RPC_ADDR="n2:7373", POLITY_STATE_DIR=cluster.folder)
    done = CliRunner().invoke(resign_command.resign, ["job", *options], env=variables, standalone_mode=False)
    assert done.return_value == 0, done


def pause_is_resumed(cluster):
    work_on_n2(cluster)
    cluster.session("n1").transfer("job", PAUSED, anew=True)
    resume(cluster.session("n1"), "job", "", Deadline(15))


# The work lock of a managed service.


def work_lock_of(cluster, node):
    return WorkLock(LOCK, cluster.client(node), Bounds(), lapses=True)


def service_stops(cluster):
    lock = work_lock_of(cluster, "n1")
    lock.release(lock.take("job", Stop(), Mock()))


def unused_work_lock_is_cleared(cluster):
    work_lock_of(cluster, "n2").take("job", Stop(), Mock())
    n1 = cluster.session("n1")
    with n1.changing_work_locks():
        n1.transfer(lock_of("job"), "n1", anew=True, leased=True)
    work_lock_of(cluster, "n1").clear()


def operator_unblocks(cluster):
    held = work_lock_of(cluster, "n2").take("job", Stop(), Mock())
    assert unblock(cluster.session("n1"), lock_of("job"), held.tenure, Deadline(15))


SURVIVORS = partial(command_ends, ended=WITH_SURVIVORS)
ENDED = partial(command_ends, ended=Ended(0))
MUST_WAIT = {
    "survivors, halted": partial(command_halts, ended=WITH_SURVIVORS),
    "killed, halted": partial(halting_run_is_killed, has_ended=False),
    "drained": drained_winner,
    "gives up": winner_gives_up_while_waiting,
    "ineligible": winner_becomes_ineligible_while_waiting,
    "moved": role_is_moved_to_an_ineligible_standby,
    "recalled": holder_is_recalled,
    "survivors": SURVIVORS,
    "survivors, recalled": partial(SURVIVORS, is_recalled=True),
    "survivors, kept": partial(SURVIVORS, keep=True),
    "survivors, no Serf": partial(SURVIVORS, has_serf=False),
    "killed command": partial(holder_is_killed, work=LOCK.work),
    "killed command without a term": partial(holder_is_killed, work=LOCK.work, has_term=False),
    "killed while waiting": block_is_killed_while_waiting,
    "service does not stop": service_does_not_stop,
    "resign": resign,
    "resume": pause_is_resumed,
    "unused work lock": unused_work_lock_is_cleared,
    "unblocked": operator_unblocks,
}
NEED_NOT_WAIT = {
    "drained after a release": partial(drained_winner, has_ended=True),
    "gives up later": winner_gives_up_after_its_confirmation,
    "never confirmed": winner_is_recalled_before_its_confirmation,
    "ended": ENDED,
    "ended, recalled": partial(ENDED, is_recalled=True),
    "ended, kept": partial(ENDED, keep=True),
    "ended, no Serf": partial(ENDED, has_serf=False),
    "ended, halted": partial(command_halts, ended=Ended(1)),
    "stopped by the watchdog, halted": partial(halting_run_is_killed, has_ended=True),
    "killed block": partial(holder_is_killed, work=BlockSpec()),
    "resign by the watchdog": lambda cluster: resign(cluster, "--released", "--term=1"),
    "service stops": service_stops,
}
SCENARIOS = MUST_WAIT | NEED_NOT_WAIT


def next_holder_waits(cluster, scenario):
    SCENARIOS[scenario](cluster)
    with new_run(cluster, "n3") as run:
        run.acquire()
    work_lock_of(cluster, "n3").take("job", Stop(), Mock())
    return cluster.now_s >= LEASE_S


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_next_holder_waits_exactly_if_earlier_work_may_be_running(cluster, scenario):
    assert next_holder_waits(cluster, scenario) == (scenario in MUST_WAIT)


BUGS = [
    ("drained", permission._release_unless_permitted, "held.tenure.released", "True"),
    ("drained after a release", permission._release_unless_permitted, "held.tenure.released", "False"),
    ("gives up", Releaser.release_unused, "self._progress.is_free", "True"),
    ("ineligible", earlier_work._poll, "polls += 1", "_release_if_unfit(attempt, held)"),
    ("moved", UnfitStandby._vacate_seat, "reason=", "released=True, reason="),
    ("recalled", first_lease.confirm, "return confirmed", "held.note_end(); return confirmed"),
    ("never confirmed", first_lease.confirm, "held.note_end()", "pass"),
    ("survivors", Releaser.after_work, "released=not ended.may_run_on", "released=True"),
    ("ended", HeldRole.release, "released=released", "released=False"),
    ("survivors, recalled", HeldRole.release, "if released:", "if True:"),
    ("ended, recalled", HeldRole.release, "if released:", "if False:"),
    ("survivors, kept", Releaser.after_work, "if not ended.may_run_on:", "if True:"),
    ("ended, kept", Releaser.after_work, "held.note_end()", "pass"),
    ("survivors, halted", Releaser._halt, "if has_ended:", "if True:"),
    ("ended, halted", Releaser._halt, "held.note_end()", "pass"),
    ("killed, halted", abandoned_roles._halt, "has_ended and ", ""),
    ("stopped by the watchdog, halted", abandoned_roles._halt, "has_ended and ", "False and "),
    ("survivors, no Serf", Releaser._release, "if released:", "if True:"),
    ("ended, no Serf", Releaser._release, "held.note_end()", "pass"),
    ("killed command", abandoned_roles._recall, "released=released", "released=True"),
    ("killed command without a term", abandoned_roles._recall, "current.term", "current.term, released=True"),
    ("killed while waiting", abandoned_roles._recall, "released=released", "released=record.is_block"),
    ("killed block", first_lease.confirm, "held.lock.note_free", "Exception"),
    ("service does not stop", RoleKeeper.dropping, "released=False", "released=True"),
    ("resign", resign_command.resign.callback, "released=released", "released=True"),
    ("resign by the watchdog", resign_command.resign.callback, "released=released", "released=False"),
    ("resume", resume, "holder=PAUSED", "holder=PAUSED, released=True"),
    ("unused work lock", free, "final=True", "final=True, released=True"),
    ("unblocked", unblock, "term=lock.term", "term=lock.term, released=True"),
    ("service stops", WorkLock.release, "released=True", "released=False"),
]


@pytest.mark.parametrize(("scenario", "function", "old", "new"), BUGS, ids=[bug[0] for bug in BUGS])
def test_an_injected_bug_changes_the_wait(cluster, monkeypatch, scenario, function, old, new):
    edit(function, old, new, monkeypatch.setattr)
    assert next_holder_waits(cluster, scenario) != (scenario in MUST_WAIT)


def test_a_rescue_drops_the_mark_because_lost_voters_may_have_known_a_later_holder(cluster, monkeypatch):
    def is_released_after_a_rescue():
        rescued = rescue.rescue(registers, "n1", jump=100, rng=cluster.rng, codec=voter_list_codec)
        return dict(rescued.registers)["job"].confirmed.released

    recall_from_n2(cluster, has_ended=True)
    vacancy, ballot = cluster.session("n1").tenure_of("job"), Ballot(5, b"p")
    registers = {"job": Register(ballot, ballot, vacancy, ballot, vacancy)}
    assert not is_released_after_a_rescue()
    edit(rescue._decided, ", released=False", "", monkeypatch.setattr)
    assert is_released_after_a_rescue()


def test_the_fake_cluster_also_marks_the_role_of_an_ended_block(monkeypatch):
    def is_released_after_a_block():
        with FakeCluster() as fake, fake.connect() as polity:
            with polity.hold("job"):
                pass
            return polity.tenure("job").released

    assert is_released_after_a_block()
    edit(FakeRun.release, "released=True", "released=False", monkeypatch.setattr)
    assert not is_released_after_a_block()
