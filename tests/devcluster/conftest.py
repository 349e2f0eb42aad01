"""The cluster that the tests of a file share."""

from collections.abc import Iterator

import pytest

from polity_cli.devcluster import DevCluster


@pytest.fixture(scope="module")
def trio() -> Iterator[DevCluster]:
    """Three agents without voters, for tests that break nothing."""
    with DevCluster(3, voters="none") as cluster:
        yield cluster
