"""Programs that import the former names of modules, or read the library's help, keep working."""

import pydoc

import pytest

from polity_cli import Tenure
from polity_cli.edges.serf_types import Member
from tests.support.former_names import LIBRARY, check_name


@pytest.mark.parametrize(
    ("module", "name"),
    [(module, name) for module in LIBRARY if ".edges." in module for name in LIBRARY[module]],
)
def test_a_documented_name_can_be_imported_and_called_as_before(module, name):
    check_name(module, name)


@pytest.mark.parametrize(
    ("record", "fields"), [(Tenure, ("term", "holder", "claim", "slot")), (Member, ("name", "addr", "tags"))]
)
def test_help_shows_the_fields_of_a_record(record, fields):
    page = pydoc.plain(pydoc.render_doc(record))
    signature = next(line for line in page.splitlines() if f"|  {record.__name__}(" in line)
    for field in fields:
        assert f"{field}: " in signature
        assert f"|  {field}\n" in page
