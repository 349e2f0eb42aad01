"""Trials of `Group` under a real systemd, without a cluster. test_members.py runs each inside a host."""

import os
import subprocess
import sys
import threading
from contextlib import closing
from math import inf
from pathlib import Path
from time import monotonic

from polity_cli.devcluster import wait_for
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import starts, unit_watcher
from polity_cli.services.units.resources.goals import ResourceGoal, ResourceRequest
from polity_cli.services.units.resources.group import Group
from polity_cli.services.units.resources.resources import Resources
from polity_cli.system import systemd, systemd_signals
from polity_cli.system.stop import Stop, Wakeup
from polity_cli.system.threads import run_in_thread

SLEEPS = "[Service]\nExecStart=sleep infinity\n"
ONESHOT = "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
ENGINE = """#!/bin/sh
test ! -e /run/engine-is-down || exit 1
case "$*" in
start* | stop*) systemctl $1 inner ;;
*Pid*) systemctl show --value -p MainPID inner ;;
*) systemctl -q is-active inner && echo running || echo exited ;;
esac
"""
TRIALS = {}


def trial(function):
    TRIALS[function.__name__] = function
    return function


def sh(script):
    return subprocess.check_output(
        ["sh", "-ec", script], stderr=subprocess.STDOUT, text=True, timeout=60
    ).strip()


def show(unit, key="InvocationID"):
    return systemd.show([unit], [key])[0][key]


def until(condition, what):
    wait_for(condition, 30, what)


def install(name, text):
    Path(systemd.FOLDER, name).write_text(text)


def tmpfs(point):
    return f"[Mount]\nWhat=tmpfs\nType=tmpfs\nWhere={point}\n"


def crash(unit):
    sh(f"systemctl kill --kill-who=main --signal=KILL {unit}")


class ManagedGroup:
    """Units with the guards of a tie, for which this process stands in as the supervisor."""

    def __init__(self, units, restarts=None):
        self.definition = Definition("role", tuple(units), restarts=restarts)
        self.service = ManagedService.named_after(self.definition)
        os.makedirs(self.service.runtime_folder)
        for number, (name, text) in enumerate(units.items()):
            guards = f"[Unit]\nStartLimitIntervalSec=0\nConditionPathExists={self.service.permit}\n"
            guards += f"ConditionPathExists={self.service.turn(number)}\n"
            if not is_mount(name):
                restart = "on-failure" if ONESHOT in text else "always"
                guards += f"[Service]\nRestart={restart}\nRestartSec=infinity\n"
            install(name, text + guards)
        # Without a reference from a running unit, systemd forgets the times of a unit that is down.
        install(self.service.supervisor, f"[Unit]\nBefore={' '.join(self.definition.services)}\n{SLEEPS}")
        sh(f"systemctl daemon-reload; systemctl start {self.service.supervisor}")
        self._progress = None
        self._stepping = threading.Lock()
        self.start()
        self.wait_until(is_up=True)

    def start(self):
        """Begin a term, or go on with the one that was abandoned."""
        self.ups = []
        self.causes = []
        self._wakeup = Wakeup()
        self._abandoned = Stop()
        self._is_pinned = False
        self.group = Group(self.service, self.definition, self._wakeup.wake)
        self._progress = self._progress or self._all_due()
        self.group.apply(ResourceRequest(ResourceGoal.RUN), {})
        self.verdict = run_in_thread("loop", self._loop)

    def _all_due(self):
        return starts.StartProgress.all_due(self.definition.units, monotonic())

    def _loop(self):
        started_s = 0
        while not self._abandoned.is_set():
            self._wakeup.sleep(inf)
            with self._stepping:
                facts = self.group.facts()
                if not facts.is_current:
                    continue
                if self._is_pinned:
                    step = starts.next_pinned_step(self._progress, facts.snapshot, facts.now_s)
                else:
                    step = starts.next_step(self._progress, facts.snapshot, facts)
                if step.end is not None:
                    return step.end.why
                self._progress = step.progress
                self.group.apply(step.request, {})
            if step.request.crashed:
                self.causes.append(step.warning.partition(". Starting")[0])
            is_up = not facts.snapshot.why_not_up
            if self.ups[-1:] != [is_up] or started_s != facts.snapshot.latest_s("ActiveEnter"):
                self.ups.append(is_up)
            started_s = facts.snapshot.latest_s("ActiveEnter")
        return ""

    @property
    def restarts(self):
        return sum(self.group.facts().restarts.values())

    def pin(self, is_pinned):
        with self._stepping:
            self._is_pinned = is_pinned
            self._progress = self._all_due()
            self.group.look_again()
        self._wakeup.wake()

    def abandon(self):
        """End the loop and nothing else, as an exec does."""
        self._abandoned.set()
        self._wakeup.wake()
        self.verdict.result(30)
        self.group.apply(ResourceRequest(ResourceGoal.LEAVE), {})

    def wait_until(self, *, is_up):
        until(lambda: self.verdict.done() or self.ups[-1:] == [is_up], f"on_up({is_up})")
        assert not self.verdict.done(), self.verdict.result()

    def survives(self, fault):
        count = self.ups.count(True)
        fault()
        until(lambda: self.verdict.done() or self.ups.count(True) > count, "the members to be up again")
        assert not self.verdict.done(), self.verdict.result()

    def begin_stop(self):
        self.abandon()
        self._progress = None
        self.group.apply(ResourceRequest(ResourceGoal.STOP), {})
        return self.group.removal

    def stop(self):
        with closing(self.begin_stop()) as removal:
            assert removal.gone.result(30)
        return removal


@trial
def crashes_are_restarted_in_place_up_to_the_limit_also_across_an_exec():
    front = f"[Unit]\nBindsTo=db.service\nAfter=db.service\n{SLEEPS}ExecStop=sleep 0.2\n"
    managed = ManagedGroup(
        {"var-db.mount": tmpfs("/var/db"), "db.service": SLEEPS, "front.service": front}, restarts=2
    )
    sh("touch /var/db/kept")
    managed.survives(lambda: crash("db"))
    assert managed.causes == ["db.service has ended: signal, status 9"]

    before = [show("db"), show("front")]
    managed.abandon()
    managed.start()
    managed.wait_until(is_up=True)
    assert ([show("db"), show("front")], managed.ups, managed.restarts) == (before, [True], 1)

    managed.abandon()
    crash("db")
    until(lambda: show("db", "SubState") == "auto-restart", "the crash")
    managed.start()
    managed.wait_until(is_up=True)
    sh("test -e /var/db/kept; systemctl is-active front")
    crash("db")
    assert managed.verdict.result(30).endswith("status 9, after 2 restarts in ten minutes")
    assert not managed.stop().has_killed
    managed.start()
    assert managed.restarts == 0


@trial
def a_restart_ends_the_remains_first_and_is_not_repeated_if_it_fails():
    start = "ExecStartPre=mkdir /run/once\nExecStart=sh -c 'sleep 1234 & wait'"
    managed = ManagedGroup({"once.service": f"[Service]\n{start}\nKillMode=process\n"}, restarts=5)
    until(lambda: sh("pgrep -xf 'sleep 1234' || :"), "the child")
    crash("once")
    assert managed.verdict.result(30) == "once.service did not start: ExecStartPre=mkdir ended with 1"
    assert (managed.restarts, sh("pgrep -xf 'sleep 1234' || :")) == (1, "")


@trial
def a_pin_leaves_the_resources_to_a_person():
    needs_disk = f"{SLEEPS}ExecStartPre=mountpoint /var/pin\n"
    managed = ManagedGroup(
        {"var-pin.mount": tmpfs("/var/pin"), "one.service": needs_disk, "two.service": SLEEPS}
    )
    managed.pin(True)
    sh("systemctl stop two one var-pin.mount")
    managed.wait_until(is_up=False)
    sh("systemctl start var-pin.mount; systemctl start two; systemctl start one")
    managed.wait_until(is_up=True)
    crash("two")
    managed.wait_until(is_up=False)
    sh("systemctl start two")
    managed.wait_until(is_up=True)

    untouched = show("two")
    crash("one")
    managed.wait_until(is_up=False)
    managed.pin(False)
    managed.wait_until(is_up=True)
    assert (show("two"), managed.causes) == (untouched, [])

    managed.pin(True)
    sh("systemctl stop two one var-pin.mount")
    managed.wait_until(is_up=False)
    managed.pin(False)
    managed.wait_until(is_up=True)
    crash("one")
    assert "one.service has ended" in managed.verdict.result(30)


@trial
def a_follower_that_ends_cleanly_has_crashed_unless_it_is_a_task():
    bound = "[Unit]\nBindsTo=lead.service\nAfter=lead.service\n"
    install("aide.service", bound + SLEEPS)
    install("task.service", f"{bound}[Service]\nType=oneshot\nExecStart=true\n")
    managed = ManagedGroup({"lead.service": f"[Unit]\nWants=aide.service task.service\n{SLEEPS}"}, restarts=1)
    managed.survives(lambda: sh("systemctl restart lead"))
    untouched = show("lead")
    sh("systemctl start aide; systemctl stop aide")
    managed.wait_until(is_up=False)
    managed.survives(lambda: sh("systemctl start aide"))
    assert managed.causes == []
    managed.survives(lambda: sh("systemctl kill aide"))
    assert show("lead") == untouched
    sh("systemctl kill aide")
    assert managed.verdict.result(30).startswith("aide.service has ended: success")


@trial
def a_restart_of_a_follower_brings_back_those_that_it_has_taken_along():
    install("first.service", f"[Unit]\nBindsTo=head.service\nAfter=head.service\n{SLEEPS}")
    install("second.service", f"[Unit]\nBindsTo=first.service\nAfter=first.service\n{SLEEPS}")
    managed = ManagedGroup(
        {"head.service": f"[Unit]\nWants=first.service second.service\n{SLEEPS}"}, restarts=1
    )
    sh("systemctl start second")
    before = show("second")
    crash("first")
    until(lambda: show("second") not in ("", before), "the second follower to start again")
    assert not managed.verdict.done()


@trial
def the_parts_of_a_server_are_watched_and_stop_after_it():
    part = "[Unit]\nPartOf=nfs.service\nBefore=nfs.service\n"
    install("mountd.service", f"[Unit]\nBindsTo=nfs.service\nBefore=nfs.service\n{SLEEPS}")
    install("idmapd.service", part + SLEEPS)
    install("gssd.service", f"{part}ConditionPathExists=/run/keytab\n{SLEEPS}")
    needs = "[Unit]\nRequires=mountd.service\nWants=idmapd.service gssd.service\n"
    stop = "ExecStop=-sh -c 'systemctl is-active mountd idmapd >/run/parts'\n"
    managed = ManagedGroup({"nfs.service": needs + SLEEPS + stop}, restarts=2)
    managed.survives(lambda: crash("mountd"))
    managed.survives(lambda: crash("idmapd"))
    managed.stop()
    assert sh("cat /run/parts").split() == ["active", "active"]
    assert show("idmapd", "ActiveState") == "inactive"


@trial
def a_container_under_a_oneshot_unit_is_up_only_while_it_is_seen():
    unit_watcher._LONGEST_PAUSE_S = 0.1
    Path("/usr/local/bin/podman").write_text(ENGINE)
    sh("chmod +x /usr/local/bin/podman")
    install("inner.service", SLEEPS)
    commands = "ExecStart=podman start box\nExecStop=podman stop box\n"
    managed = ManagedGroup({"box.service": ONESHOT + commands}, restarts=1)
    managed.survives(lambda: crash("inner"))
    sh("touch /run/engine-is-down")
    crash("inner")
    managed.wait_until(is_up=False)
    sh("rm /run/engine-is-down")
    assert managed.verdict.result(30).startswith("the container of box.service has ended")


@trial
def mounts_without_a_device_are_ended_in_every_namespace():
    sh("mkfs.ext4 -q /run/image 8M; ln -s image /run/link; mkdir /var/in")
    image = "[Mount]\nWhat=/run/link\nType=ext4\nOptions=loop\nWhere=/var/image\n"
    managed = ManagedGroup({"var-image.mount": image, "var-memory.mount": tmpfs("/var/memory")})

    def user(script):
        words = ["unshare", "--mount", "sh", "-ec", f"{script}; echo; exec sleep 60 2>&-"]
        process = subprocess.Popen(words, stdout=subprocess.PIPE)
        assert process.stdout.readline()
        return process

    users = [user("mount --move /var/image /var/in; cd /var/in"), user("cd /var/memory")]
    bystander = user("umount /var/memory; mount -t tmpfs tmpfs /var/memory; cd /var/memory")
    managed.stop()
    assert [process.wait(10) < 0 for process in users] == [True, True]
    assert bystander.poll() is None
    bystander.kill()


@trial
def a_kill_is_noted_and_excuses_a_stop_command_that_needs_the_daemon():
    asks = "ExecStop=sh -c 'touch /run/asked; while pgrep -xf sleep.4321; do sleep 0.1; done; exit 1'\n"
    forks = "[Service]\nType=forking\nGuessMainPID=no\nExecStart=sh -c 'sleep 4321 &'\n"
    managed = ManagedGroup({"asked.service": forks + asks})
    removal = managed.begin_stop()
    until(Path("/run/asked").exists, "the stop command")
    removal.kill()
    assert removal.gone.result(30)
    assert removal.has_killed

    deaf = "[Service]\nType=forking\nExecStart=sh -c 'trap \"\" TERM; sleep 600 &'\nTimeoutStopSec=0.2\n"
    assert ManagedGroup({"deaf.service": deaf}).stop().has_killed


@trial
def systemd_is_asked_only_after_a_change_also_when_it_has_executed_itself_again():
    chatter = "while sleep 0.05; do systemd-notify --status=$(date +%%N); done"
    install("chatty-1.service", f"[Service]\nNotifyAccess=all\nExecStart=sh -c '{chatter}'\n")
    heard = []
    reloads = []
    systemd_signals.on_reload(lambda: reloads.append(True))
    systemd_signals.listener.subscribe(heard.append)
    until(lambda: reloads, "the connection")
    for verb in ("daemon-reload", "daemon-reexec"):
        reloads.clear()
        sh(f"systemctl {verb}")
        until(lambda: reloads, verb)
    members = Resources(ManagedService.of("chatty-1"), Definition("role", ("chatty-1.service",)))
    watching = unit_watcher.UnitWatcher(members, systemd_signals.listener)

    def is_calm():
        states = watching.look()
        Stop().wait(0.5)
        return watching.look() is states

    until(is_calm, "a unit that systemd keeps unloading to cause no look")
    sh("systemctl start chatty-1")
    until(is_calm, "status lines to cause no look")
    pid = int(show("chatty-1", "MainPID")).to_bytes(4, sys.byteorder)
    assert (systemd_signals.SignalKind.MAIN_PID, "chatty-1.service", pid) in heard
    unit_watcher._LONGEST_PAUSE_S = 3600
    crash("chatty-1")
    watching.wait(Stop())
    assert watching.look()["chatty-1.service"]["ActiveState"] != "active"


if __name__ == "__main__":
    TRIALS[sys.argv[1]]()
