"""Reads from a unit which stack it starts. This needs no Compose file, which a standby may lack."""

import os
import re
import shlex
import shutil
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.systemd import State
from polity_cli.units.members.containers import REVIVING, STARTS_CONTAINER, uses_engine, uses_other_engine

_VALUED = "-f|--file|-p|--project-name|--project-directory|--env-file|--profile"
_COSMETIC = r"--(?:ansi|progress|parallel|log-level)[= ]\S+|--compatibility|--verbose|--no-ansi"
_CALL = rf"(?P<program>(?:/\S*/)?docker[ -]compose)(?P<options>(?: (?:(?:{_VALUED})[= ]\S+|{_COSMETIC}))*)"
_START = re.compile(rf"{_CALL} (?P<verb>up|start)\b(?P<rest>[^;&|<>]*)")
_END = re.compile(rf"{_CALL} (?:down|stop|kill|rm)(?: [\w.=-]+)*")
_OPTION = re.compile(rf" ({_VALUED})[= ](\S+)")
_OPTION_OF_UP = re.compile(
    r" (?:-t|--(?:timeout|wait-timeout|pull|scale|exit-code-from|attach|no-attach)) \S+| -\S+| \d$"
)
_DETACHES = re.compile(r" (-\w*d\w*|--detach|--wait)\b")
_CHANGE_OF_FOLDER = re.compile(r" (?:cd|pushd|-C|--chdir)[= ]([^;&|]+)")
_EXPANDED = re.compile(r"""[$`~*"']""")
_FURTHER_STEP = re.compile(r"docker[ -]compose\b.* run(?!.* (-d|--detach) ) ")


class ComposeCommand(NamedTuple):
    """`project` and `files` are empty if the unit leaves them to Compose."""

    engine: str
    words: tuple[str, ...]
    """The program and its options, up to the verb."""
    working_folder: str
    project: str
    project_folder: str
    files: tuple[str, ...]
    services: tuple[str, ...]
    starts_dependencies: bool
    detaches: bool

    @staticmethod
    def of(state: State) -> "ComposeCommand | None":
        """Return the unit's command, if it starts just one stack, in plain words, and with root's Docker."""
        if not uses_engine(state):
            return None
        only_follows = not STARTS_CONTAINER.search(state["ExecStart"])  # as `compose logs -f` does
        lines = _starting_lines(state["ExecStartPre" if only_follows else "ExecStart"])
        commands = [_parse(line, state) for line in lines]
        last = commands[-1] if commands else None
        if last is None or any(other is None or not last._has_stack_of(other) for other in commands):
            return None
        return last if len(commands) == 1 else last._replace(starts_dependencies=True)

    def _has_stack_of(self, other: "ComposeCommand") -> bool:
        return self.words == other.words and self.working_folder == other.working_folder

    def is_all_that_ends(self, line: str) -> bool:
        """Return whether a command does nothing but end this stack."""
        shell = rf"^\S*sh -\w+ (cd {re.escape(self.working_folder)}/? ?(&&|;) )?(exec )?"
        found = _END.fullmatch(re.sub(shell, "", line))
        return found is not None and tuple(f"{found['program']}{found['options']}".split()) == self.words

    def services_with_restart_policy(self, state: State) -> list[str]:
        """Ask Compose what its files say. Returns none if it cannot read them, as on a standby."""
        variables = [f"{name}={value}" for name, value in _environment(state).items()]
        with suppress(Unfit):
            config = systemd.run("env", f"--chdir={self.working_folder}", *variables, *self.words, "config")
            return [name for name in _with_restart_policy(config) if self.covers(name)]
        return []

    def covers(self, service: str) -> bool:
        """Return whether the command may start a service. Version 1 does not label the dependencies."""
        return self.starts_dependencies or not self.services or service in self.services


def _starting_lines(setting: str) -> list[str]:
    """Return the commands that start containers, without such steps as `compose run migrate`."""
    lines = [
        command.line for command in systemd.commands_in(setting) if STARTS_CONTAINER.search(command.line)
    ]
    return [line for line in lines if _START.search(line) or not _FURTHER_STEP.search(line)]


def _parse(line: str, state: State) -> ComposeCommand | None:
    found = _START.search(line)
    if found is None:
        return None
    before = line[: found.start()]
    if STARTS_CONTAINER.search(f"{before};{line[found.end() :]}"):
        return None
    if uses_other_engine(state, before):
        return None
    working_folder = _working_folder(state, before)
    variables = _environment(state) | dict(re.findall(r"\b(COMPOSE_\w+)=([^\s;]+)", before))
    options = _OPTION.findall(found["options"])

    def values(*names: str) -> list[str]:
        return [value for name, value in options if name in names]

    projects = values("-p", "--project-name") or [variables.get("COMPOSE_PROJECT_NAME", "")]
    files = values("-f", "--file") or variables.get("COMPOSE_FILE", "").split(":")
    folders = values("--project-directory") or [os.path.dirname(files[0])]
    project_folder = os.path.normpath(os.path.join(working_folder, folders[-1]))
    engine = _client_of(found["program"])
    if engine is None or _EXPANDED.search(projects[-1] or " ".join([project_folder, *files])):
        return None
    rest = found["rest"]
    return ComposeCommand(
        engine=engine,
        words=tuple(f"{found['program']}{found['options']}".split()),
        working_folder=working_folder,
        project=re.sub("[^-_a-z0-9]", "", projects[-1].lower()),  # as version 1 does
        project_folder=project_folder,
        files=tuple(filter(None, files)),
        services=() if _EXPANDED.search(rest) else tuple(_OPTION_OF_UP.sub("", rest).split()),
        starts_dependencies="--no-deps" not in rest.split(),
        detaches=found["verb"] == "start" or bool(_DETACHES.search(rest)),
    )


def _working_folder(state: State, earlier_commands: str) -> str:
    folder = state["WorkingDirectory"].lstrip("!-") or "/"  # the prefix allows the folder to be missing
    if folder == "~":
        folder = os.path.expanduser(f"~{state['User'] or 'root'}")
    changes = map(str.strip, _CHANGE_OF_FOLDER.findall(earlier_commands))
    return os.path.normpath(os.path.join(folder, *changes))


def _environment(state: State) -> dict[str, str]:
    with suppress(ValueError):
        return dict(word.split("=", 1) for word in shlex.split(state["Environment"]))
    return {}


def _client_of(program: str) -> str | None:
    if program.endswith(" compose"):
        return program.removesuffix(" compose")
    return shutil.which(program.removesuffix("-compose")) or shutil.which("docker")


def _with_restart_policy(config: str) -> list[str]:
    """Read the output of `compose config`, which both versions indent alike."""
    section = re.search(r"^services:\n((?: .*\n|\n)*)", config, re.MULTILINE)
    services = re.findall(r"^  (\S+):\n((?:   .*\n|\n)*)", section[1] if section else "", re.MULTILINE)
    policy = re.compile(rf"^(    restart|        condition): ['\"]?(any|{REVIVING})", re.MULTILINE)
    return [name for name, settings in services if policy.search(settings)]
