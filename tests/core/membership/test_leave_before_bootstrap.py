"""A node that leaves a large new group does not make the others ask every node."""

import pytest

from polity_cli.core.transport.port import LEAVING
from polity_cli.errors import NotFounded
from tests.proofs.simulator.groups import scripted_group as scripted_group


@pytest.mark.parametrize("asking", ["n8", "n9"])
def test_a_sample_still_shows_that_there_is_no_cluster(scripted_group, asking):
    group = scripted_group(0, 12)
    group.tags["n9"] = {"auto": LEAVING}
    with pytest.raises(NotFounded):
        group.session(asking).voter_list()
    assert group.contacted == {"n1", "n10", "n11"}
