"""Programs that import the former name of `polity_cli.serf.client` keep working."""

from __future__ import annotations

import pytest

from tests.support.former_names import LIBRARY, check_name

MODULE = "polity_cli.edges.serf_rpc"


@pytest.mark.parametrize("name", LIBRARY[MODULE])
def test_a_documented_name_can_be_imported_and_called_as_before(name):
    check_name(MODULE, name)
