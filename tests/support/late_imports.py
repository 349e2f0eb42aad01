"""Performs a process's late imports, the ones inside functions, after its files are replaced or removed.

    python -P late_imports.py RELEASE CURRENT SITE PROCESSES

RELEASE and CURRENT are the two `polity_cli` directories, and SITE is an empty one. PROCESSES is a JSON object
with the modules that each kind of process starts with. For each kind, the script prints the faults of each
late import, and the package's files that the process may still read. It imports nothing else from polity or
the tests, because that would change what is loaded.
"""

import ast
import gc
import importlib
import inspect
import json
import os
import re
import sys
import traceback
from concurrent.futures import Future
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

PACKAGE = "polity_cli"
_INDENTED_IMPORT = re.compile(rf"^ +(from|import) {PACKAGE}\b", re.MULTILINE)
_ONLY_AT_START = {f"{PACKAGE}.cli.main", f"{PACKAGE}.cli.guesses"}
"""These modules make their late imports before a command starts."""
_STANDARD_METHODS = {name for kind in (Future, dict, list, set, str) for name in dir(kind)}


class LateImport(NamedTuple):
    """`from module import name` in a function of `caller`, with what that function does with the name."""

    caller: str
    module: str
    name: str
    attributes: tuple[str, ...] = ()
    calls: tuple[tuple[int, tuple[str, ...]], ...] = ()
    """The number of positional arguments and the keywords of each call."""


class Statement(NamedTuple):
    """The names in a top-level statement."""

    name: str | None
    """The name of the function or class, if it is one."""
    mentioned: set[str]
    defined: set[str]
    """Functions, classes, variables, attributes and parameters. An object's attribute starts with a dot."""
    used: set[str]
    """The attributes that it reads and the keywords that it passes, which no import statement checks."""


def path_of(root, module):
    path = root.joinpath(*module.split(".")[1:])
    return path / "__init__.py" if (path / "__init__.py").exists() else path.with_suffix(".py")


@cache
def text_of(root, module):
    path = path_of(root, module)
    return path.read_text() if path.exists() else ""


@cache
def late_imports_of(text, module):
    if not _INDENTED_IMPORT.search(text):
        return []
    functions = [
        it for it in ast.walk(ast.parse(text)) if isinstance(it, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    return [late for function in functions for late in _imports_in(module, function)]


def _imports_in(caller, function):
    nodes = list(ast.walk(function))
    for node in nodes:
        if isinstance(node, ast.Import):
            yield from (LateImport(caller, it.name, "__name__") for it in node.names if PACKAGE in it.name)
        if not isinstance(node, ast.ImportFrom) or not node.module.startswith(PACKAGE):
            continue
        for alias in node.names:
            local = alias.asname or alias.name
            attributes = [it.attr for it in nodes if isinstance(it, ast.Attribute) and _is(it.value, local)]
            calls = [
                (len(it.args), tuple(keyword.arg for keyword in it.keywords if keyword.arg))
                for it in nodes
                if isinstance(it, ast.Call) and _is(it.func, local)
            ]
            yield LateImport(caller, node.module, alias.name, tuple(attributes), tuple(calls))


def _is(node, name):
    return isinstance(node, ast.Name) and node.id == name


@cache
def statements_of(text):
    body = ast.parse(text).body
    imports = [it for it in body if isinstance(it, ast.Import | ast.ImportFrom)]
    imported = {alias.asname or alias.name for statement in imports for alias in statement.names}
    return [_names_in(statement, imported) for statement in body]


def _names_in(statement, imported):
    mentioned, defined, used = set(), set(), set()
    for node in ast.walk(statement):
        kind = type(node)
        if kind is ast.Name:
            (defined if type(node.ctx) is ast.Store else mentioned).add(node.id)
        elif kind is ast.Attribute:
            owner = getattr(node.value, "id", None)
            mentioned.add(node.attr)
            if type(node.ctx) is ast.Store:
                defined.update((node.attr, f".{node.attr}"))
            elif node.attr in _STANDARD_METHODS:
                continue
            elif owner not in imported:
                used.add(f".{node.attr}")
            elif owner not in sys.stdlib_module_names:
                used.add(node.attr)
        elif kind is ast.arg:
            defined.add(node.arg)
        elif kind is ast.keyword:
            used.add(node.arg)
        elif kind is ast.alias and node.asname:
            mentioned.add(node.name)
        elif kind is ast.ClassDef:
            defined.add(node.name)
            defined.update(f".{name}" for member in node.body for name in _bound_by(member))
        elif kind in (ast.FunctionDef, ast.AsyncFunctionDef):
            defined.add(node.name)
    return Statement(getattr(statement, "name", None), mentioned, defined, used)


def _bound_by(statement):
    targets = getattr(statement, "targets", [getattr(statement, "target", statement)])
    return [getattr(target, "id", getattr(target, "name", "")) for target in targets]


def loaded():
    return {name for name in sys.modules if name.partition(".")[0] == PACKAGE}


def perform(late):
    """Run the import statement, and check the result against what the caller does with it."""
    value = getattr(__import__(late.module, fromlist=[late.name]), late.name)
    for attribute in late.attributes:
        getattr(value, attribute)
    for count, keywords in late.calls:
        inspect.signature(value).bind(*range(count), **dict.fromkeys(keywords))


def public_names():
    return [LateImport(PACKAGE, module, name) for name, module in sys.modules[PACKAGE]._MODULES.items()]


def late_imports_in(root, modules):
    callers = sorted(modules - _ONLY_AT_START)
    return [late for it in callers for late in late_imports_of(text_of(root, it), it)]


def unread_files(root, modules, link, opened):
    """Return the data files that the modules name, except for those that were opened through `link`."""
    data = [it.relative_to(root) for it in root.rglob("*.*") if it.suffix not in (".py", ".pyc")]
    texts = [text_of(root, module) for module in modules]
    named = [it for it in data if any(f'"{it.name}"' in text for text in texts)]
    return sorted(str(it) for it in named if str(link / it) not in opened)


def files_needed_later(opened):
    """Remove this process's package, which must be a link, and return what the process then lacks."""
    link = Path(sys.modules[PACKAGE].__file__).parent
    root = link.resolve()
    link.unlink()
    importlib.invalidate_caches()
    is_program = f"{PACKAGE}.cli.main" not in sys.modules
    pending, done, faults = public_names() if is_program else [], set(), []
    while pending := [it for it in pending + late_imports_in(root, loaded()) if it not in done]:
        done.add(late := pending.pop())
        try:
            perform(late)
        except (AttributeError, ImportError, OSError) as error:
            faults.append(f"{late.caller} imports {late.name}: {error}")
    return faults + unread_files(root, loaded(), link, opened)


def in_child(function):
    """Return the result of a function that runs in a fork, so that its imports do not last."""
    reader, writer = os.pipe()
    if not (pid := os.fork()):
        try:
            with open(writer, "w") as pipe:
                json.dump(function(), pipe)
        except BaseException:  # noqa: BLE001 - the child must never return
            traceback.print_exc()
        os._exit(0)
    os.close(writer)
    with open(reader) as pipe:
        result = json.load(pipe)
    os.waitpid(pid, 0)
    return result


class Process:
    """A process of the release, whose package is a link that can be pointed at either version."""

    def __init__(self, release, current, site, modules):
        self.release, self.current, self.link = release, current, site / PACKAGE
        self.opened = set()
        sys.path.insert(0, str(site))
        sys.addaudithook(lambda event, args: event == "open" and self.opened.add(str(args[0])))
        self.install(release)
        for module in modules:
            importlib.import_module(f"{PACKAGE}.{module}")
        self.at_start = loaded()
        self.loads = {}
        """The release's modules that each late import adds."""
        if "api" in modules:  # only a program uses the package's `__getattr__`
            self._add(public_names())
        self._add(late_imports_in(release, self.at_start))

    def install(self, root):
        self.link.unlink(missing_ok=True)
        self.link.symlink_to(root)
        importlib.invalidate_caches()

    def _add(self, imports):
        for late in imports:
            if late not in self.loads and self.target(late) not in self.at_start:
                self.loads[late] = set(in_child(partial(self._added_by, late)))
                self._add(late_imports_in(self.release, set(self.loads[late])))

    def _added_by(self, late):
        perform(late)
        return list(loaded() - self.at_start)

    def target(self, late):
        """Return the module that a late import loads."""
        submodule = f"{late.module}.{late.name}"
        return submodule if path_of(self.release, submodule).exists() else late.module

    def attempts(self):
        """Try each late import as the first one of the process, and again after all that can precede it."""
        for late in self.loads:
            others = [other for other, modules in self.loads.items() if self.target(late) not in modules]
            first = [other for other in others if late.caller in self.loads[other]][:1]
            for earlier in (first, others) if others != first else (first,):
                yield in_child(partial(self._attempt, late, earlier))

    def _attempt(self, late, earlier):
        self.install(self.release)
        for other in earlier:
            perform(other)
        old = loaded()
        self.install(self.current)
        pending, done, error = [late], set(), None
        try:
            while pending:
                done.add(step := pending.pop())
                perform(step)
                # Today's modules have late imports of their own.
                pending = [it for it in late_imports_in(self.current, loaded() - old) if it not in done]
        except Exception as problem:  # noqa: BLE001 - the test reports it
            place = traceback.extract_tb(problem.__traceback__)[-1].filename.rpartition(f"{PACKAGE}/")[2]
            error = f"{step.caller} imports {step.name}: {problem!r} in {place}"
        return self.target(late), error, [late.name, *late.attributes], list(old), list(loaded() - old)

    def unread_files(self):
        modules = self.at_start.union(*self.loads.values())
        return unread_files(self.release, modules, self.link, self.opened)


def missing_names(release, current, names, old, new):
    """Yield the attributes and keywords that code of one version uses, and only that version defines.

    Of the `new` modules, only what `names` can lead to counts as used. The comparison knows no types, so it
    misses a name that any loaded module defines for another purpose.
    """
    old_code = [(module, it) for module in old for it in statements_of(text_of(release, module))]
    new_code = [(module, it) for module in new for it in statements_of(text_of(current, module))]
    defined = set().union(*(statement.defined for _, statement in old_code + new_code))
    for users, root, providers in (_reachable(new_code, names), current, old), (old_code, release, new):
        missing = set().union(*(statement.used for _, statement in users)) - defined
        for provider in providers:
            expected = set().union(*(it.defined for it in statements_of(text_of(root, provider))))
            for name in missing & expected:
                user = next(module for module, statement in users if name in statement.used)
                yield f"{user} uses `{name}`, which the loaded {provider} lacks"


def _reachable(code, names):
    names, reached = {None, *names}, []
    while len(found := [(module, it) for module, it in code if it.name in names]) > len(reached):
        reached = found
        names.update(*(statement.mentioned for _, statement in found))
    return reached


def _observe(*arguments):
    process = Process(*arguments)
    return process.unread_files(), list(process.attempts())


def main():
    gc.disable()  # collections would only slow the imports and the parser down
    for library in ("asyncio", "click", "h11", "msgpack", "prometheus_client", "requests", "sqlite3"):
        importlib.import_module(library)  # once, instead of in every fork
    release, current, site = map(Path, sys.argv[1:4])
    result = {}
    for kind, modules in json.loads(sys.argv[4]).items():
        files, attempts = in_child(partial(_observe, release, current, site, modules))
        imports = {}
        for target, error, names, old, new in attempts:
            faults = imports.setdefault(target.removeprefix(f"{PACKAGE}."), [])
            found = [error] if error else missing_names(release, current, names, old, new)
            faults[:] = sorted({*faults, *found})
        result[kind] = {"imports": imports, "files": files}
    json.dump(result, sys.stdout)


if __name__ == "__main__":
    main()
