"""Prevents a cloned machine from joining as the original node, and turns it into a new node instead."""

import os
import shutil
import socket
import tempfile
from contextlib import suppress

from polity_cli.core.client.connect import is_agent_up
from polity_cli.core.config.paths import escaped
from polity_cli.core.voter import identity
from polity_cli.doctor.address import configured_address
from polity_cli.doctor.identity import has_lost_address, identity_of, suspected_clone_error
from polity_cli.errors import BadInput, Unfit
from polity_cli.setup.machine import LocalMachine, Original
from polity_cli.system.disks import is_on_network
from polity_cli.system.files import make_private_folder


def check_identity(machine: LocalMachine, name: str | None) -> None:
    """Raise Unfit if the machine may be a clone, unless `name` confirms that it is the original node."""
    if machine.original is not None or name == identity_of(machine.settings, machine.config).node:
        return
    if error := suspected_clone_error(machine.settings, machine.config):
        raise error


def as_new_node(machine: LocalMachine, name: str | None, *, is_asked: bool) -> LocalMachine:
    """Return the machine without the identity of its original, if it is to become a new node.

    `is_asked` means that --new-node was given. For a suspected clone, a different `name` is enough. The
    original machine is never converted, even with `is_asked`. Nothing is changed on disk. Raises BadInput and
    Unfit.
    """
    config, settings = machine.config, machine.settings
    record = identity_of(settings, config)
    old = record.node
    is_suspect = suspected_clone_error(settings, config) is not None
    has_other_name = name not in (None, old)
    if not config.text("node_name") or not (is_asked or (is_suspect and has_other_name)):
        return machine
    if not is_suspect and not has_lost_address(config):
        if has_other_name:
            raise BadInput(
                f"this machine appears to be {old} itself, because it has that node's address",
                hint="if it is a copy, first give it its own host name and address",
            )
        return machine
    if machine.is_foreign:
        raise BadInput(
            f"your Serf configuration names this node {old}, and polity does not overwrite it",
            hint=f"kill Serf, so that it cannot announce that {old} has left (`systemctl kill -s KILL serf; "
            "systemctl stop serf`). Then change node_name and the address in "
            f"{config.source_of('node_name')}, move Serf's snapshot and tags_file away, start Serf, and run "
            "this command again",
        )
    if not has_other_name and (name is not None or not is_suspect or record.is_named_like_host):
        raise BadInput(
            f"a new node needs a name other than {old}",
            hint=f"if this machine is a copy, choose a new name with --name. If it is {old} itself, omit "
            "--new-node",
        )
    runs_by_hand = machine.serf is not None and not (machine.serf_unit and machine.serf_unit.pid)
    if runs_by_hand or (machine.agent_unit is None and is_agent_up(settings, old)):
        raise Unfit(
            f"Serf or `polity agent` is still running as {old}, outside systemd",
            hint="stop both with `kill`, and run this command again",
        )
    kept = {
        key: value for key, value in config.sources[machine.node_file].items() if key not in ("bind", "tags")
    }
    kept["node_name"] = socket.gethostname() if name is None else name
    return machine._replace(
        config=config._replace(sources=config.sources | {machine.node_file: kept}),
        serf=None,
        original=Original(old, configured_address(config)),
    )


def inherited_files(machine: LocalMachine) -> list[str]:
    """Return the files that a new node must not take over from its original.

    The record of the original's machine stays, so that a copy is still noticed after an interruption.
    """
    if machine.original is None:
        return []
    state_dir, names = machine.settings.state_dir, []
    if not is_on_network(state_dir):  # there, the files are not copies, and their nodes may be running
        with suppress(FileNotFoundError):
            names = sorted(os.listdir(state_dir))
    # `file_of` puts an @ into the names of a node's files. The state files of `polity guard` are kept.
    paths = [os.path.join(state_dir, n) for n in names if "@" in n and not n.endswith(f".{identity.KIND}")]
    return paths + list(filter(os.path.exists, map(machine.config.text, ("snapshot_path", "tags_file"))))


def move_inherited_files(machine: LocalMachine, original: Original) -> str:
    """Move the inherited files to a new directory, and return its path.

    A copy of the node's settings is saved there too. Raises Unfit.
    """
    state_dir = machine.settings.state_dir
    try:
        make_private_folder(state_dir)
        folder = tempfile.mkdtemp(prefix=f"copy-of-{escaped(original.name)[:64]}.", dir=state_dir)
        shutil.copy2(machine.node_file, folder)
        for path in inherited_files(machine):
            shutil.move(path, folder)
    except OSError as error:
        raise Unfit(
            f"cannot move the files of {original.name} away: {error}",
            hint=f"check that {state_dir} is writable and has free space (`df -h`), and run this command "
            "again",
        ) from None
    return folder
