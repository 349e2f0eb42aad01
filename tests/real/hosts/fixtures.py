"""Fixtures for hosts in namespaces. The tests are skipped if this machine cannot create them."""

from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.real.hosts.machine import Site, obstacle
from tests.real.hosts.package import build
from tests.real.hosts.package import obstacle as package_obstacle
from tests.support.needs import demand

Sites = Callable[..., Site]
_LOG_LINES = 60
_SITES: list[Site] = []
"""The sites of the current module. The report of a failed test includes the output of their units."""


@pytest.fixture(scope="module")
def new_site() -> Iterator[Sites]:
    """Starts three hosts without any configuration. They stop with the module."""
    demand(obstacle())
    with ExitStack() as stack:

        def make(**options) -> Site:
            made = stack.enter_context(Site(3, **options))
            _SITES.append(made)
            return made

        yield make
        _SITES.clear()


@pytest.fixture
def site_of() -> Iterator[Callable[[int], Site]]:
    """Starts this number of hosts without any configuration. They stop with the test."""
    demand(obstacle())
    with ExitStack() as stack:

        def make(size: int) -> Site:
            made = stack.enter_context(Site(size))
            _SITES.append(made)
            stack.callback(_SITES.remove, made)
            return made

        yield make


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Debian's package, made by the script of the README."""
    demand(package_obstacle())
    return build(tmp_path_factory.mktemp("dist"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for host in (host for site in _SITES for host in site.hosts):
            with suppress(FileNotFoundError):  # an earlier test of the module has stopped this site
                report.sections.append((host.name, "\n".join(host.log().splitlines()[-_LOG_LINES:])))
    return report
