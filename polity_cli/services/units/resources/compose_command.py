"""Parses a unit's Docker Compose command without reading the Compose file, which a standby may not have."""

import grp
import os
import re
import shlex
import shutil
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from polity_cli.services.units.resources.containers import STARTS_CONTAINER, uses_engine, uses_other_engine
from polity_cli.system import systemd
from polity_cli.system.systemd import State

_OPTIONS_WITH_VALUE = "-f|--file|-p|--project-name|--project-directory|--env-file|--profile"
_COSMETIC_OPTIONS = r"--(?:ansi|progress|parallel|log-level)[= ]\S+|--compatibility|--verbose|--no-ansi"
_CALL = (
    r"(?P<program>(?:/\S*/)?docker[ -]compose)"
    rf"(?P<options>(?: (?:(?:{_OPTIONS_WITH_VALUE})[= ]\S+|{_COSMETIC_OPTIONS}))*)"
)
_START_COMMAND = re.compile(rf"{_CALL} (?P<verb>up|start)\b(?P<rest>[^;&|<>]*)")
_STOP_COMMAND = re.compile(rf"{_CALL} (?:down|stop|kill|rm)(?: [\w.=-]+)*")
_OPTION = re.compile(rf" ({_OPTIONS_WITH_VALUE})[= ](\S+)")
_OPTION_OF_UP = re.compile(
    r" (?:-t|--(?:timeout|wait-timeout|pull|scale|exit-code-from|attach|no-attach)) \S+| -\S+| \d$"
)
_DETACHES = re.compile(r" (-\w*d\w*|--detach|--wait)\b")
_CHANGE_OF_FOLDER = re.compile(r" (?:cd|pushd|-C|--chdir)[= ]([^;&|]+)")
_SHELL_EXPANSION = re.compile(r"""[$`~*"']""")
_ONE_OFF_STEP = re.compile(r"docker[ -]compose\b.* run(?!.* (-d|--detach) ) ")


class ComposeCommand(NamedTuple):
    """A parsed Compose command. `project` and `files` are empty if the unit relies on Compose's defaults."""

    engine: str
    args: tuple[str, ...]
    """The program and its options, up to the subcommand."""
    working_folder: str
    project: str
    project_folder: str
    files: tuple[str, ...]
    services: tuple[str, ...]
    starts_dependencies: bool
    detaches: bool
    profiles: tuple[str, ...]
    env_file: str
    """Where Compose 1 looks for variables."""
    variables: tuple[tuple[str, str], ...]
    """The environment for running Compose as root.

    If the unit runs as another user, this contains only the COMPOSE_ variables.
    """

    @staticmethod
    def of(state: State) -> ComposeCommand | None:
        """Return the unit's command if it starts a single stack, with literal arguments on root's Docker."""
        if not uses_engine(state):
            return None
        only_follows = not STARTS_CONTAINER.search(state["ExecStart"])  # as `compose logs -f` does
        lines = _starting_lines(state["ExecStartPre" if only_follows else "ExecStart"])
        commands = [_parse(line, state) for line in lines]
        last = commands[-1] if commands else None
        if last is None or any(other is None or not last._is_same_stack(other) for other in commands):
            return None
        named = [other.services for other in commands if other]
        return last._replace(
            services=sum(named, ()) if all(named) else (),
            starts_dependencies=any(other.starts_dependencies for other in commands if other),
        )

    def _is_same_stack(self, other: ComposeCommand) -> bool:
        return self.args == other.args and self.working_folder == other.working_folder

    def is_plain_stop_command(self, line: str) -> bool:
        """Return whether a command does nothing but stop this stack."""
        if self.services or self.profiles:  # the command may stop more containers than polity has checked
            return False
        shell = rf"^\S*sh -\w+ (cd {re.escape(self.working_folder)}/? ?(&&|;) )?(exec )?"
        match = _STOP_COMMAND.fullmatch(re.sub(shell, "", line))
        return match is not None and tuple(f"{match['program']}{match['options']}".split()) == self.args

    @property
    def program(self) -> tuple[str, ...]:
        """The command that invokes Compose, without its options."""
        return tuple(takewhile(lambda word: not word.startswith("-"), self.args))

    @property
    def default_project(self) -> str:
        return project_name(os.path.basename(self.project_folder))


def project_name(text: str) -> str:
    """Return `text` normalized in the way that Compose normalizes a project name."""
    return re.sub("[^-_a-z0-9]", "", text.lower())


def _variables_in(path: str) -> dict[str, str]:
    """Return the simple assignments in an environment file, or {} if it is missing."""
    assignments = re.findall(r"^\s*(?:export )?(\w+)=(.*)", _text_of(path), re.MULTILINE)
    return {name: value.strip().strip("'\"") for name, value in assignments}


def _text_of(path: str) -> str:
    with suppress(OSError), open(path, errors="replace") as file:
        return file.read()
    return ""


def _starting_lines(setting: str) -> list[str]:
    """Return the commands that start containers, except for one-off steps such as `compose run migrate`."""
    lines = [
        command.line for command in systemd.commands_in(setting) if STARTS_CONTAINER.search(command.line)
    ]
    return [line for line in lines if _START_COMMAND.search(line) or not _ONE_OFF_STEP.search(line)]


def _parse(line: str, state: State) -> ComposeCommand | None:
    match = _START_COMMAND.search(line)
    if match is None:
        return None
    before = line[: match.start()]
    if STARTS_CONTAINER.search(f"{before};{line[match.end() :]}"):
        return None
    if uses_other_engine(state, before):
        return None
    working_folder = _working_folder(state, before)
    variables = _environment(state) | _assignments(before)
    options = _OPTION.findall(match["options"])

    def values(*names: str) -> list[str]:
        return [value for name, value in options if name in names]

    projects = values("-p", "--project-name") or [variables.get("COMPOSE_PROJECT_NAME", "")]
    files = values("-f", "--file") or variables.get("COMPOSE_FILE", "").split(":")
    folders = values("--project-directory") or [os.path.dirname(files[0])]
    project_folder = os.path.normpath(os.path.join(working_folder, folders[-1]))
    engine = _client_of(match["program"])
    if engine is None or _SHELL_EXPANSION.search(projects[-1] or " ".join([project_folder, *files])):
        return None
    rest = match["rest"]
    user = state["User"] or "root"
    if _SHELL_EXPANSION.search(" ".join([rest, *values("--profile")])) or _has_other_engine(user, variables):
        return None
    profiles = values("--profile") or variables.get("COMPOSE_PROFILES", "").split(",")
    env_folder = project_folder if values("-f", "--file", "--project-directory") else working_folder
    env_files = values("--env-file") or [f"{env_folder}/.env"]
    return ComposeCommand(
        engine=engine,
        args=tuple(f"{match['program']}{match['options']}".split()),
        working_folder=working_folder,
        project=project_name(projects[-1]),
        project_folder=project_folder,
        files=tuple(filter(None, files)),
        services=tuple(_OPTION_OF_UP.sub("", rest).split()),
        starts_dependencies="--no-deps" not in rest.split(),
        profiles=tuple(filter(None, profiles)),
        env_file=os.path.join(working_folder, env_files[-1]),
        variables=tuple(
            pair for pair in variables.items() if user == "root" or pair[0].startswith("COMPOSE_")
        ),
        detaches=match["verb"] == "start" or bool(_DETACHES.search(rest)),
    )


def _working_folder(state: State, earlier_commands: str) -> str:
    folder = state["WorkingDirectory"].lstrip("!-") or "/"  # the prefix allows the folder to be missing
    if folder == "~":
        folder = os.path.expanduser(f"~{state['User'] or 'root'}")
    changes = map(str.strip, _CHANGE_OF_FOLDER.findall(earlier_commands))
    return os.path.normpath(os.path.join(folder, *changes))


def _environment(state: State) -> dict[str, str]:
    variables: dict[str, str] = {}
    with suppress(ValueError):
        variables = dict(arg.split("=", 1) for arg in shlex.split(state["Environment"]))
    for path in re.findall(r"(/.*?) \(ignore_errors=", state["EnvironmentFiles"]):
        variables |= _variables_in(path)
    return variables


def _assignments(shell_text: str) -> dict[str, str]:
    """Return the variables that a shell sets before it calls Compose.

    A value that needs expanding, as in `PATH=$PATH:/opt`, would be wrong if passed on. It is kept only for
    Compose's own settings, where the caller has to notice it.
    """
    matches = re.findall(r"(?<![\w-])(\w+)=([^\s;]+)", shell_text)
    return {
        name: value
        for name, value in matches
        if name.startswith("COMPOSE_") or not _SHELL_EXPANSION.search(value)
    }


def _client_of(program: str) -> str | None:
    if program.endswith(" compose"):
        return program.removesuffix(" compose")
    return shutil.which(program.removesuffix("-compose")) or shutil.which("docker")


def _has_other_engine(user: str, variables: dict[str, str]) -> bool:
    """Return whether the unit may talk to another daemon than the supervisor would."""
    if variables.get("DOCKER_HOST") or variables.get("DOCKER_CONTEXT"):
        return True
    folder = variables.get("DOCKER_CONFIG") or os.path.expanduser(f"~{user}/.docker")
    if re.search(r'"currentContext":\s*"(?!default"|")', _text_of(f"{folder}/config.json")):
        return True
    with suppress(KeyError):
        return user != "root" and user not in grp.getgrnam("docker").gr_mem
    return True
