"""The names that programs may import, and the ways in which programs may call them.

`data/library.json` lists the names and members that the manual shows, by module. Take one from it only with
an upgrade step in the changelog. A value is one of these:

- parameters, without annotations; those that end in "=" are optional
- the full name of the same object in another module
- the number that the name stands for
- null, if only the name is promised
"""

import inspect
import json
import pydoc
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import pytest

import polity_cli
from polity_cli import errors
from polity_cli.serf.types import Member

LIBRARY = json.loads((Path(__file__).parent / "data" / "library.json").read_text(encoding="utf-8"))


def check_parameters(function, promised):
    """Check that a function can be called in every way that the `promised` parameters allow."""
    parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    signature = inspect.Signature(parameters)
    positional = promised.partition("*")[0].replace("=", "").split()
    assert [p.name for p in parameters if p.kind is p.POSITIONAL_OR_KEYWORD][: len(positional)] == positional
    named = [word for word in promised.split() if not word.startswith("*")]
    signature.bind(**{word.rstrip("="): None for word in named})
    signature.bind(**{word: None for word in named if not word.endswith("=")})
    if any(word.startswith("*") and word != "*" for word in promised.split()):
        assert any(p.kind is p.VAR_POSITIONAL for p in parameters)


@pytest.mark.parametrize("module", LIBRARY)
def test_a_module_declares_its_public_names_and_each_works_as_promised(module):
    names = {name for name in LIBRARY[module] if "." not in name}
    assert names <= set(dir(import_module(module)))
    # `import *` must not replace the version of the program that imports.
    assert set(getattr(import_module(module), "__all__", names)) == names - {"__version__"}
    for name, promised in LIBRARY[module].items():
        print("checking", name)
        value = resolve_name(f"{module}:{name}")
        if isinstance(promised, int):
            assert value == promised
        elif promised and "." in promised:
            assert value is resolve_name(promised)
        elif promised is not None:
            check_parameters(value, promised)


def test_the_package_imports_nothing_until_a_name_is_used():
    program = "import sys, polity_cli; print([name for name in sys.modules if 'polity_cli.' in name])"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"


@pytest.mark.parametrize("name", ["Politty", "Session"])
def test_an_undeclared_name_is_an_attribute_error(name):
    with pytest.raises(AttributeError, match=f"'polity_cli' has no attribute '{name}'"):
        getattr(polity_cli, name)


@pytest.mark.parametrize(
    ("record", "fields"),
    [(polity_cli.Tenure, ("term", "holder", "claim", "slot")), (Member, ("name", "addr", "tags"))],
)
def test_help_shows_the_fields_of_a_result_class(record, fields):
    page = pydoc.plain(pydoc.render_doc(record))
    signature = page.partition(f"|  {record.__name__}(")[2].partition(")\n")[0]
    for field in fields:
        assert f"{field}: " in signature
        assert f"|  {field}\n" in page


def test_every_error_can_be_imported_from_the_top_level_package():
    kinds = {name: kind for name, kind in vars(errors).items() if isinstance(kind, type)}
    assert {name: getattr(polity_cli, name) for name in kinds} == kinds


@pytest.mark.slow
def test_a_type_checker_knows_every_name_and_refuses_any_other(tmp_path):
    names = [*polity_cli.__all__, "__version__", "RoleLots"]
    program = tmp_path / "program.py"
    fake = "from polity_cli.testing import FakeCluster\nfake: Polity = FakeCluster().connect()\n"
    program.write_text("".join(f"from polity_cli import {name}\n" for name in names) + fake)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", str(program)]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True)
    [complaint] = done.stdout.splitlines()
    assert 'has no attribute "RoleLots"' in complaint
