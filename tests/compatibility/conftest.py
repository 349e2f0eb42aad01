"""The built wheel, which has files for earlier releases that the source tree lacks."""

import pytest

from tests.support.releases import unpack_wheel


@pytest.fixture(scope="session")
def wheel(tmp_path_factory):
    """A folder with the wheel's content."""
    return unpack_wheel(tmp_path_factory.mktemp("wheel"))
