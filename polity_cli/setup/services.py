"""Writes a node's files, and starts its services."""

import grp
import os
import pwd
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.client.client import open_session
from polity_cli.core.client.connect import is_agent_up
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.voter.identity import Identity
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.errors import PolityError, Unfit
from polity_cli.serf.config import COMMAND_LINE
from polity_cli.serf.listener import account_name
from polity_cli.setup.files import NewFile, SetupChanges, is_public
from polity_cli.setup.machine import AGENT_UNIT, LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.system import files, processes, systemd, unit_files

type Command = tuple[str, ...]
"""The arguments of `systemctl`."""
_SAME_ID = -1
"""Makes `os.chown` leave the owner or the group as it is."""


class Steps(NamedTuple):
    """The commands to run `before` the files are written, and those that then start each service.

    A service is stopped before its files change, so that a retry after an interruption does not mistake it
    for up to date. `by_hand` lists the programs that the operator must start because they have no unit.
    """

    before: list[Command]
    serf: list[Command]
    agent: list[Command]
    by_hand: list[str]


def plan_steps(machine: LocalMachine, node: NodeSetup, changes: SetupChanges) -> Steps:
    """Return the commands that stop and start Serf and `polity agent`. Raises Unfit if a unit is masked."""
    steps = Steps([], [], [], [])
    serf, agent = machine.serf_unit, machine.agent_unit
    needs_start = machine.serf is None or changes.restarts_serf
    if machine.original is not None:
        steps.before.extend(_clone_stop_commands(machine))
    if serf is not None and (serf.pid or machine.serf is None):
        steps.before.extend(
            _enable_and_stop_commands(SERF_UNIT, serf, stops=needs_start and machine.original is None)
        )
        steps.serf.extend([("restart", SERF_UNIT)] if needs_start else [])
    elif needs_start:
        steps.by_hand.append(_serf_command(machine, changes))
    is_outdated = any(file.path == machine.paths.config for file in changes.files)
    if not node.has_agent:
        if agent is not None and (agent.pid or agent.is_enabled):
            steps.agent.append(("disable", "--now", AGENT_UNIT))
    elif agent is not None and not steps.by_hand:
        # A leased command survives a restart of Serf or of the agent, but not of both at once.
        steps.before.extend(
            _enable_and_stop_commands(AGENT_UNIT, agent, stops=is_outdated and not needs_start)
        )
        # An interrupted setup may therefore have changed the settings while the agent kept running.
        if is_outdated or needs_start or not agent.pid or _has_old_settings(machine, agent.pid):
            steps.agent.append(("restart", AGENT_UNIT))
    elif not is_agent_up(changes.settings, node.name):
        steps.by_hand.append("polity agent")
    elif is_outdated:
        steps.by_hand.append("polity agent   # in place of the running agent")
    return steps


def _serf_command(machine: LocalMachine, changes: SetupChanges) -> str:
    """Return the command that starts Serf by hand. A running Serf keeps its options, folder and user."""
    config = machine.config
    args = list(config.command or ["serf", "agent", f"-config-dir={config.directory}"])
    if config.sources.get(COMMAND_LINE, {}).get("encrypt_key"):  # the output may go into a log
        return "# restart the running Serf, with the same options and as the same user"
    if config.cwd != "/":
        args = ["env", f"--chdir={config.cwd}", *args]
    if config.uid:
        args = ["runuser", "-u", account_name(config.uid) or str(config.uid), "--", *args]
    command = shlex.join(args)
    if (token_file := changes.settings.rpc_auth_file) and not machine.is_foreign:  # for the event handlers
        command = f"SERF_RPC_AUTH=$(cat {shlex.quote(token_file)}) {command}"
    return command if machine.serf is None else f"{command}   # in place of the running Serf"


def _has_old_settings(machine: LocalMachine, agent_pid: int) -> bool:
    """Return whether the agent has started before the file's latest change, and reports no reload since."""
    if not processes.predates(agent_pid, machine.paths.config):
        return False
    try:
        with open_session(machine.settings) as session:
            report = read_reports(session, [session.node], roles=(), fresh_s=None).get(session.node)
        return report is None or report.reloaded_at <= os.path.getmtime(machine.paths.config)
    except PolityError, OSError:
        return True


def _clone_stop_commands(machine: LocalMachine) -> Iterator[Command]:
    """Yield the commands that stop a clone's services, including those that are waiting to restart.

    Serf is killed, because a graceful stop would announce to the cluster that the original node has left.
    """
    if machine.serf_unit and machine.serf_unit.pid:
        yield ("kill", "--signal=KILL", SERF_UNIT)
    for name, unit in ((AGENT_UNIT, machine.agent_unit), (SERF_UNIT, machine.serf_unit)):
        if unit is not None:
            yield ("stop", name)


def _enable_and_stop_commands(name: str, unit: systemd.Unit, *, stops: bool) -> Iterator[Command]:
    if unit.is_masked:
        raise Unfit(f"{name} is masked", hint=f"run `systemctl unmask {name}`, and then this command again")
    if not unit.is_enabled:
        yield ("enable", name)
    if stops and unit.pid:
        yield ("stop", name)


def chown_state_to_serf(machine: LocalMachine) -> None:
    """Let the hook, which runs as Serf's user, write to the state directory. Raises Unfit.

    A directory that the operator has already given to another user or to a group stays as it is.
    """
    uid = machine.serf_uid
    folder = os.path.realpath(machine.settings.state_dir)
    if not uid:
        return
    try:
        os.makedirs(folder, 0o755, exist_ok=True)
        info = os.stat(folder)
        if info.st_uid != 0 or info.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return
        # The directory comes last, so that its new owner cannot replace an entry in the meantime.
        for path in Path(folder).glob(f"{machine.settings.namespace}@*"):
            os.chown(path, uid, _SAME_ID, follow_symlinks=False)
        os.chown(folder, uid, _SAME_ID)
    except OSError as error:
        raise Unfit(
            f"cannot make Serf's user the owner of {folder}: {error.strerror}",
            hint="check that the file system is writable and has free space (`df -h`), and run this "
            "command again",
        ) from None


def claim_machine(machine: LocalMachine, node: NodeSetup) -> None:
    """Record this machine's identity as that of the node. Raises Unfit."""
    identity = Identity(machine.settings.state_dir, machine.settings.namespace, node.name)
    try:
        identity.claim()
    except OSError as error:
        raise Unfit(
            f"cannot write {identity.path}: {error.strerror}",
            hint="check that the file system is writable and has free space (`df -h`), and run this "
            "command again",
        ) from None


def write_files(machine: LocalMachine, changes: SetupChanges) -> None:
    """Write the planned files with the right owners and permissions. Raises Unfit."""
    serf_uid = _SAME_ID if machine.serf_uid is None else machine.serf_uid
    folder = os.path.dirname(machine.paths.keyring)  # also for the snapshot
    umask = os.umask(0o022)  # Serf and the users of polity need not be root
    try:
        if not machine.is_foreign and not os.path.isdir(folder):
            os.makedirs(folder)
            os.chown(folder, serf_uid, _SAME_ID)
        for file in changes.files:
            _write(file, serf_uid if file.is_for_serf else _SAME_ID)
            if file.group:
                _share(file.path, grp.getgrnam(file.group).gr_gid)
            elif not file.is_for_serf and serf_uid > 0:
                _share_by_private_group(file.path, serf_uid)
    except OSError as error:
        raise Unfit(
            f"cannot write {error.filename or 'a file'}: {error.strerror}",
            hint="check that the file system is writable and has free space (`df -h`), and run this "
            "command again",
        ) from None
    finally:
        os.umask(umask)


def write_drop_ins(texts: dict[str, str]) -> None:
    """Write drop-ins for systemd, given by their paths, and load them. Raises Unfit."""
    if texts:
        unit_files.apply(unit_files.FileChanges(texts, []))
        systemd.systemctl("daemon-reload")


def _write(file: NewFile, owner_uid: int) -> None:
    """Write a file, keeping its existing owner and mode unless that would expose a secret to all users.

    A symlink is preserved too, because other tools may manage it.
    """
    path = os.path.realpath(file.path)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    if file.is_secret and is_public(path):
        # In this order Serf can read the file at any moment. The new file inherits the mode.
        os.chown(path, owner_uid, _SAME_ID)
        os.chmod(path, 0o600)
    old = os.stat(path) if os.path.exists(path) else None
    files.replace(path, file.text.encode(), 0o600 if file.is_secret else 0o644)
    if old is not None:
        os.chown(path, old.st_uid, old.st_gid)
    elif file.is_secret:
        os.chown(path, owner_uid, _SAME_ID)


def _share_by_private_group(path: str, uid: int) -> None:
    """Let Serf's event handlers read a secret that root must own, if their user has a group to itself."""
    with suppress(KeyError):  # the ID has no account
        user = pwd.getpwuid(uid)
        group = grp.getgrgid(user.pw_gid)
        members = {*group.gr_mem, *(other.pw_name for other in pwd.getpwall() if other.pw_gid == user.pw_gid)}
        if group.gr_name == user.pw_name and members == {user.pw_name}:
            _share(path, user.pw_gid)


def _share(path: str, gid: int) -> None:
    os.chown(path, _SAME_ID, gid)
    os.chmod(path, 0o640)
