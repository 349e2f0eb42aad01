"""The fixtures for hosts, and the hook that reports their logs."""

from tests.real.hosts.fixtures import new_site, package, pytest_runtest_makereport, site_of  # noqa: F401
