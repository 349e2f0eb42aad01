"""Finds what this machine's services and jobs depend on, but `polity export` cannot reproduce.

It lists files without quoting their contents, which may be secret.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from glob import glob

from polity_cli.core.config.environment import config_paths
from polity_cli.core.config.file import read_config
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, load
from polity_cli.errors import BadConfiguration, PolityError
from polity_cli.jobs.definitions.definition import LOCATION, JobDefinition
from polity_cli.jobs.schedulers.choice import SCHEDULERS, jobs_of_other_user
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.serf.config import read_serf_config
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.setup.export import AddCommand
from polity_cli.system import systemd
from polity_cli.system.systemd import State, UnitFileState
from polity_cli.system.unit_files import read

_NODE_SPECIFIC_OPTIONS = (*LOCATION, "interface")
_SETTINGS_FROM_JOIN = ("rpc_user", "rpc_auth_file")
"""`polity join` writes these on the new node, which has a token of its own."""
_PACKAGE_DIRECTORIES = ("/lib/", "/usr/lib/")
_OWN_DROP_IN = re.compile(r"zz-polity(-.*)?\.conf|10-polity-(precedence|serf)\.conf")
USER_CRONTABS = "/var/spool/cron/crontabs"
_READ_BY_JOBS = ("/etc/environment", "/etc/security/limits.conf", "/etc/security/limits.d/*.conf")
_USE_OF_POLITY = re.compile(r"^[^#;\n]*\bpolity(_cli)?\s+(run|elect|guard|watch)\s", re.MULTILINE)
_SETTING = re.compile(r"^[ \t]*[^#;\s].*", re.MULTILINE)


def not_carried(lines: Sequence[AddCommand]) -> list[str]:
    """Return a note on each dependency that the exported script does not reproduce. Raises Unfit."""
    return [
        *_without_add_command(),
        *_files_of_units(),
        *_stopped_supervisors(),
        *[*scheduler.not_exported() for scheduler in SCHEDULERS],
        *_jobs_of_other_user(),
        *_files_for_jobs(),
        *_values_of_this_node(lines),
        *_configuration(lines),
        *_serf_handlers(),
        *_other_uses(),
    ]


def _without_add_command() -> Iterator[str]:
    for service in ManagedService.all():
        if not SupervisorCommand.of(service.command()).program:
            yield f"{service.supervisor_file}: `polity service add` did not write it, or it cannot be read"
    for scheduler in SCHEDULERS:
        for name in scheduler.names():
            if scheduler.read(name) is None:
                path = scheduler.definition_path(name)
                yield f"{path}: `polity job add` did not write it, or it cannot be read"


def _jobs() -> Iterator[tuple[JobUnits, JobDefinition]]:
    for units in JobUnits.all():
        if job := units.definition():
            yield units, job


def _files_of_units() -> Iterator[str]:
    roles: dict[str, str] = {}
    resources: set[str] = set()
    for service in ManagedService.all():
        if SupervisorCommand.of(service.command()).program:
            definition = service.definition()
            resources.update(definition.units)
            roles |= dict.fromkeys([*definition.units, service.supervisor], definition.role)
    for units, job in _jobs():
        roles |= dict.fromkeys([units.service, units.manual, units.timer], job.role)

    users = defaultdict[str, set[str]](set)
    states = systemd.show(list(roles), ["FragmentPath", "SourcePath", "DropInPaths", "EnvironmentFiles"])
    for (unit, role), state in zip(roles.items(), states, strict=True):
        files = [f"{path}: a drop-in" for path in _drop_ins(unit, state)]
        files += [f"{path}: an environment file" for path in _environment_files(state)]
        source = state["SourcePath"] or state["FragmentPath"]
        if unit in resources and source and not source.startswith(_PACKAGE_DIRECTORIES):
            files.insert(0, f"{source}: the unit {unit}")
        for file in files:
            users[file].add(role)
    for file, names in users.items():
        yield f"{file}, for {', '.join(sorted(names))}"


def _drop_ins(unit: str, state: State) -> Iterator[str]:
    """Yield the administrator's drop-ins, also those that systemd has not read yet."""
    folder = f"{systemd.FOLDER}/{unit}.d"
    written = [f"{folder}/{name}" for name in glob("*.conf", root_dir=folder)]
    for path in sorted({*systemd.names_in(state["DropInPaths"]), *written}):
        if not path.startswith(_PACKAGE_DIRECTORIES) and not _OWN_DROP_IN.fullmatch(os.path.basename(path)):
            yield path


def _environment_files(state: State) -> Iterator[str]:
    for path in re.findall(r"(/.*?) \(ignore_errors=\w+\)", state["EnvironmentFiles"]):
        if os.path.exists(path) and not path.startswith("/run/polity"):
            yield path


def _stopped_supervisors() -> Iterator[str]:
    services = [
        service for service in ManagedService.all() if SupervisorCommand.of(service.command()).program
    ]
    states = systemd.show([service.supervisor for service in services], ["ActiveState", "UnitFileState"])
    for service, state in zip(services, states, strict=True):
        if systemd.is_down(state) or state["UnitFileState"] != UnitFileState.ENABLED:
            role = service.definition().role
            yield f"the supervisor of {role} is stopped or disabled here, but the script starts it"


def _jobs_of_other_user() -> Iterator[str]:
    with suppress(PolityError, OSError):  # `_configuration` reports settings that cannot be read
        user, names = jobs_of_other_user(load())
        if names:
            yield f"the jobs in the crontab of {user}, who can export them: {', '.join(names)}"


def _files_for_jobs() -> Iterator[str]:
    if any(scheduler.names() for scheduler in SCHEDULERS):
        for path in _expand_globs(_READ_BY_JOBS):
            if _SETTING.search(read(path)):
                yield f"{path}: settings that apply to jobs"


def _values_of_this_node(lines: Sequence[AddCommand]) -> Iterator[str]:
    for line in lines:
        names = [f"--{name.replace('_', '-')}" for name in line.options if name in _NODE_SPECIFIC_OPTIONS]
        if names:
            yield f"{line.role} uses {', '.join(names)}: another node may need other values"


def _configuration(lines: Sequence[AddCommand]) -> Iterator[str]:
    paths = {*config_paths(None, os.environ), *(line.options.get("config", "") for line in lines)}
    for path in sorted(paths - {""}):
        try:
            values, tables = read_config(path)
        except BadConfiguration:  # its text may quote a secret
            yield f"{path}: settings that cannot be read"
            continue
        names = [name for name in values if name not in _SETTINGS_FROM_JOIN]
        names += [f"[{name}]" for name in tables if name != "roles"]
        names += [f"[roles.{role}]" for role in tables.get("roles", {})]
        if names:
            yield f"{path}: {', '.join(names)}"


def _serf_handlers() -> Iterator[str]:
    for source, settings in read_serf_config(DEFAULT_RPC_ADDR).sources.items():
        if any("polity-hook" not in str(handler) for handler in settings.get("event_handlers", [])):
            yield f"{source}: Serf event handlers"


def _other_uses() -> Iterator[str]:
    for path in (*operator_unit_files(), *crontabs()):
        if use := _USE_OF_POLITY.search(read(path)):
            yield f"{path}: a line with `polity {use[2]}`"


def operator_unit_files() -> list[str]:
    """Return the administrator's service units and drop-ins, without polity's units for services and jobs."""
    paths = _expand_globs([f"{systemd.FOLDER}/*.service", f"{systemd.FOLDER}/*.service.d/*.conf"])
    return [
        path for path in paths if not os.path.basename(path).startswith(("polity-job", "polity-service@"))
    ]


def crontabs() -> list[str]:
    return _expand_globs(["/etc/crontab", "/etc/cron.d/*", f"{USER_CRONTABS}/*"])


def _expand_globs(patterns: Sequence[str]) -> list[str]:
    return [*sorted(glob(pattern)) for pattern in patterns]
