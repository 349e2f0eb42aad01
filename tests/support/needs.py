"""Requirements of tests on the machine. Without them the tests are skipped, but fail in CI."""

import os

import pytest


def demand(reason: str | None, *, ci: bool | None = None) -> None:
    """Skips the test if there is a reason, or fails in CI, which is where the environment has CI=true."""
    if reason is not None:
        is_ci = os.environ.get("CI") == "true" if ci is None else ci
        assert not is_ci, f"in CI these tests must run: {reason}"
        pytest.skip(reason)
