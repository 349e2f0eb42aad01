"""The tiers, and the packages in each, import only from those below, and leave the client's parts alone."""

import ast
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.support.imports import PACKAGE, TIERS, imports, imports_of

# From the top down. Packages of the same layer do not import each other.
ABOVE_THE_TIERS = [
    ["__main__"],
    ["cli", "container", "testing"],
    ["__init__", "agent", "hook", "devcluster", "units"],
    ["setup", "api"],
    ["doctor", "library"],
    ["jobs"],
]
WITHIN_TIERS = {
    "services": [["shutdown"], ["units", "maintenance"], ["redefinition"]],
    "monitoring": [["http", "notify"], ["status", "reports"], ["view"]],
    "roles": [["run", "failover", "watch", "guard"]],
    "core": [
        ["election"],
        ["membership"],
        ["operations"],
        ["client"],
        ["voter", "transport"],
        ["config", "wire"],
        ["consensus"],
    ],
}
BELOW_THE_TIERS = [["serf"], ["system"], ["errors", "hints", "version", "preload"]]
LAYERS = [
    *ABOVE_THE_TIERS,
    *([f"{tier}.{name}" for name in layer] for tier in TIERS for layer in WITHIN_TIERS[tier]),
    *BELOW_THE_TIERS,
]
LAYER_OF = {name: len(LAYERS) - at for at, names in enumerate(LAYERS) for name in names}

# The rooms of `services/units/`, from the top down.
ROOMS = [
    "__init__",
    "setup",
    "supervisor",
    "dropins",
    "storage",
    "resources",
    "fences",
    "job_lock",
    "pending_change",
    "managed_service",
    "definition",
]

# The election core is everything that these modules import, directly or not, and even inside a function.
CORE_ENTRY_POINTS = ["cli.start", "cli.roles.elect", "core.voter.hook_event", "agent.daemon"]
CORE_PACKAGES = {"cli", "agent", "core", *(name for layer in BELOW_THE_TIERS for name in layer)}

# The consensus package may not use the clock, random numbers, files or the network.
PURE = {
    "collections",
    "collections.abc",
    "enum",
    "functools",
    "heapq",
    "itertools",
    "math",
    "statistics",
    "typing",
    "hashlib",
    "unicodedata",
}
BELOW_CONSENSUS = {"core.consensus", "errors", "hints", "version"}
QUOTING = "polity_cli.system.shell"

# Above `core/operations/`, code uses the operations of a session, and not the parts that the session is made
# of.
SESSION_PARTS = {"connections", "ledger", "ledger_reader", "names", "records", "serf", "voters"}
CLIENT_INTERNALS = {"Broadcaster", "Connections", "ignores_other_clusters", "new_serials", "remember"}


def client_parts(tree):
    """Yield the parts of the client that the code uses."""
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(attr=name) | ast.alias(name=name) if name in CLIENT_INTERNALS:
                yield name
            case ast.Attribute(value=ast.Name(id=owner) | ast.Attribute(attr=owner), attr=name):
                if owner.endswith("session") and name in SESSION_PARTS:
                    yield f"{owner}.{name}"


def package_of(module):
    """Return the entry of LAYERS that has a module, which is given without `polity_cli.`."""
    parts = module.split(".")
    if parts[0] in TIERS:
        return ".".join(parts[:2])
    return parts[0] if parts[0] in LAYER_OF else "__init__"  # a name in polity_cli/__init__.py


def violations(package, source, folder):
    """Return what `source`, a file in `folder`, imports or uses although `package` may not."""
    found = []
    for module in imports(ast.parse(source), ".".join(folder.relative_to(PACKAGE.parent).parts)):
        top, _, rest = module.partition(".")
        other = package_of(rest) if top == "polity_cli" else None
        if module == QUOTING and package == "core.consensus":
            continue
        if other and other != package and LAYER_OF[other] >= LAYER_OF[package]:
            found.append(f"{module} is not below {package}")
        elif package == "core.consensus" and other not in BELOW_CONSENSUS and module not in PURE:
            found.append(f"{module} is not pure")
    if LAYER_OF[package] > LAYER_OF["core.operations"]:
        found += [f"{name} belongs to client/" for name in client_parts(ast.parse(source))]
    return found


@pytest.mark.parametrize(
    "path", sorted(PACKAGE.rglob("*.py")), ids=lambda path: str(path.relative_to(PACKAGE))
)
def test_a_package_imports_only_from_packages_below_it(path):
    parts = path.relative_to(PACKAGE).with_suffix("").parts
    if parts[0] in TIERS and parts[1] == "__init__":
        assert list(imports_of(path)) == []
        assert "Start with" in " ".join(ast.get_docstring(ast.parse(path.read_text())).split())
    else:
        assert parts[0] in (*TIERS, *LAYER_OF), "add it to a layer"
        assert violations(package_of(".".join(parts)), path.read_text(), path.parent) == []


def test_the_tests_mirror_the_tiers():
    tests = PACKAGE.parent / "tests"
    for tier in TIERS:
        names = {path.parent.name for path in (tests / tier).glob("*/__init__.py")}
        assert names
        assert {f"{tier}.{name}" for name in names} <= LAYER_OF.keys()


def files_loaded_by(module, package):
    """Yield the files that importing the module runs, including each subpackage's `__init__.py`."""
    path = package
    for part in module.split("."):
        path /= part
        yield from filter(Path.exists, (path / "__init__.py", path.with_suffix(".py")))


def imports_leaving_the_core(entry_point, package=PACKAGE):
    found, seen, pending = [], set(), list(files_loaded_by(entry_point, package))
    while pending:
        if (path := pending.pop()) in seen:
            continue
        seen.add(path)
        for name in imports_of(path, package.parent):
            top, _, other = name.partition(".")
            if top == "polity_cli" and other.partition(".")[0] in CORE_PACKAGES:
                pending += files_loaded_by(other, package)
            elif top == "polity_cli":
                found.append(f"{path.relative_to(package)} imports {other}")
    return found


@pytest.mark.parametrize("entry_point", CORE_ENTRY_POINTS)
def test_the_election_core_imports_nothing_from_locks_jobs_services_or_monitoring(entry_point):
    assert imports_leaving_the_core(entry_point) == []


def test_an_indirect_and_late_import_from_outside_the_core_is_found():
    assert "agent/jobs.py imports jobs.inventory" in imports_leaving_the_core("agent.components")


def test_a_relative_import_in_the_init_file_of_a_core_package_is_found(tmp_path):
    (agent := tmp_path / "polity_cli/agent").mkdir(parents=True)
    (agent / "daemon.py").touch()
    (agent / "__init__.py").write_text("from ..roles.run.holder import Holder")
    assert imports_leaving_the_core("agent.daemon", agent.parent) == [
        "agent/__init__.py imports roles.run.holder"
    ]


def room_of(module):
    name = module.split(".")[3]
    return ROOMS.index("fences" if name == "watchdog_owner" else name)


def test_a_subpackage_of_units_imports_only_from_lower_subpackages():
    assert (PACKAGE / "services" / "units").is_dir()
    for path in (PACKAGE / "services" / "units").rglob("*.py"):
        module = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
        for other in imports_of(path):
            if other.startswith("polity_cli.services.units."):
                assert room_of(other) >= room_of(module), f"{module} imports {other}"


def test_a_part_of_the_jobs_imports_only_from_the_parts_below_it():
    parts = ["running", "results", "schedulers", "definitions"]
    for number, part in enumerate(parts):
        for path in (PACKAGE / "jobs" / part).rglob("*.py"):
            used = {name.split(".")[2] for name in imports_of(path) if name.startswith("polity_cli.jobs.")}
            assert used <= set(parts[number:]), path


def test_shell_quoting_is_as_pure_as_the_rules_that_use_it():
    assert set(imports_of(PACKAGE / "system" / "shell.py")) <= PURE


def test_the_holder_has_no_clock_and_no_input_or_output():
    modules = set(imports_of(PACKAGE / "roles" / "run" / "holder.py"))
    records = {
        "polity_cli.core.consensus.endings",
        "polity_cli.core.consensus.tenure",
        "polity_cli.errors",
        "polity_cli.roles.run.spec",
    }
    assert modules - PURE - records == {"logging"}, "only for the numbers of its levels"


def test_the_routing_rules_have_no_clock_and_no_input_or_output():
    modules = set(imports_of(PACKAGE / "core" / "transport" / "exchange" / "routing.py"))
    others = {
        it
        for it in modules - PURE
        if not it.startswith(("polity_cli.core.consensus.", "polity_cli.core.wire."))
    }
    names = {"agent_link", "questions", "exchange.answering", "exchange.link", "exchange.silence"}
    assert others <= {f"polity_cli.core.transport.{name}" for name in names}, (
        "only for types and message kinds"
    )


def test_the_rules_of_a_supervisor_have_no_clock_and_no_input_or_output():
    units = PACKAGE / "services" / "units"
    of_resources = [units / "resources" / f"{name}.py" for name in ("starts", "unit_verdicts", "snapshot")]
    for path in [*(units / "supervisor" / "rules").glob("*.py"), *of_resources]:
        modules = set(imports_of(path))
        foreign = {name for name in modules if not name.startswith("polity_cli.")}
        of_system = {
            name for name in modules if name.startswith(("polity_cli.system", "polity_cli.core.client"))
        }
        assert foreign - PURE <= {"logging", "signal", "types"}, f"{path}: only for constants"
        assert of_system <= {"polity_cli.system.systemd"}, f"{path}: only to read a unit's properties"


@pytest.mark.parametrize("name", ["view", "standbys", "progress", "objections", "policy"])
def test_the_functions_over_a_view_have_no_clock_and_no_input_or_output(name):
    modules = set(imports_of(PACKAGE / "monitoring" / "view" / f"{name}.py"))
    records = ("polity_cli.core.consensus.", "polity_cli.core.wire.", "polity_cli.monitoring.view.")
    others = {module for module in modules - PURE if not module.startswith(records)}
    assert others <= {"polity_cli.core.operations.seats", "polity_cli.serf.member_status"}, "only for names"
    assert not modules & {"polity_cli.monitoring.view.reader", "polity_cli.monitoring.view.queues"}


def test_there_are_no_circular_imports():
    graph = TopologicalSorter()
    for path in PACKAGE.rglob("*.py"):
        module = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
        graph.add(module.removesuffix(".__init__"), *imports_of(path))
    order = list(graph.static_order())  # raises CycleError
    assert order.index("polity_cli.core.wire.codec") < order.index("polity_cli.core.voter.handler")


@pytest.mark.parametrize(
    ("package", "source"),
    [
        ("core.client", "from polity_cli.cli.roles import who"),
        ("core.client", "def f():\n    from polity_cli import agent"),
        ("core.client", "from ...roles.run.holder import Holder"),
        ("core.client", "from ... import agent"),
        ("core.client", "from polity_cli.core import election"),
        ("roles.run", "import polity_cli.roles.watch.poller"),
        ("roles.run", "import polity_cli.monitoring.view.view"),
        ("monitoring.http", "import polity_cli.services.units.definition"),
        ("core.consensus", "try:\n    pass\nexcept E:\n    import random"),
        ("core.consensus", "from polity_cli.system.clock import now"),
        ("core.consensus", "if TYPE_CHECKING:\n    from polity_cli.core.wire.codec import Garbled"),
        ("roles.run", "self._session.ledger.lease(role)"),
        ("doctor", "from polity_cli.core.client.broadcast import Broadcaster"),
        ("monitoring.http", "ledger.remember(serials)"),
    ],
)
def test_a_violation_is_found(package, source):
    assert len(violations(package, source, PACKAGE.joinpath(*package.split(".")))) == 1


@pytest.mark.slow
def test_nothing_imports_a_test_module():
    for path in (PACKAGE.parent / "tests").rglob("*.py"):
        names = {module.rpartition(".")[2] for module in imports_of(path)}
        assert not [name for name in names if name.startswith(("test_", "conftest"))], path
