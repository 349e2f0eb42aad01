"""Fixtures for clusters in network namespaces. The answers of all commands are judged after each test.

    def test_a(field):    five = field(5)    five.cluster.cut(...)    five.ask("n1", "elect", five.role())

All tests share one cluster for each size and kind of voter; it is healed before each test. Without root or
the required tools the tests are skipped, but with CI=true they fail.
"""

from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack

import pytest

from tests.real.cluster.commands import OK
from tests.real.netns.namespace import obstacle
from tests.real.netns.recorded_cluster import RecordedCluster, RecordedClusters
from tests.support.needs import demand

_FIELDS = pytest.StashKey[list[RecordedCluster]]()
_SUMMARY = "attacks"


@pytest.fixture(scope="session")
def networks() -> None:
    """Skips the test if this machine cannot create network namespaces."""
    demand(obstacle())


@pytest.fixture(scope="session")
def _clusters(networks: None) -> Iterator[Callable[[int, str], RecordedCluster]]:
    with ExitStack() as stack:
        made: dict[tuple[int, str], RecordedCluster] = {}

        def get(size: int, voters: str) -> RecordedCluster:
            if (size, voters) not in made:
                first = stack.enter_context(RecordedCluster.started(size, voters))
                assert (
                    first.cluster.nodes[0].polity("found", "--expect", str(size), "--wait").returncode == OK
                )
                made[size, voters] = first
            return made[size, voters]

        yield get


@pytest.fixture
def field(
    request: pytest.FixtureRequest, _clusters: Callable[[int, str], RecordedCluster]
) -> RecordedClusters:
    """Returns the shared cluster of `size` nodes, healed and bootstrapped, with a new record."""

    def get(size: int, voters: str = "agent") -> RecordedCluster:
        mine = _clusters(size, voters).for_test(request.node.name.removeprefix("test_"))
        request.node.stash.setdefault(_FIELDS, []).append(mine)
        mine.cluster.heal()
        return mine

    return get


@pytest.fixture
def young_field(request: pytest.FixtureRequest, networks: None) -> Iterator[RecordedClusters]:
    """Starts a new cluster of `size` nodes, of which only the first ones run. It is not bootstrapped."""
    with ExitStack() as stack:

        def get(size: int, *, first: int, voters: str = "agent") -> RecordedCluster:
            title = request.node.name.removeprefix("test_")
            mine = stack.enter_context(RecordedCluster.started(size, voters, title, first=first))
            request.node.stash.setdefault(_FIELDS, []).append(mine)
            return mine

        yield get


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    try:
        yield
        for field in item.stash.get(_FIELDS, []):
            field.record.evaluate()
    finally:
        # Reports carry properties from the test processes to the main one.
        item.user_properties.extend((_SUMMARY, f.record.summary()) for f in item.stash.get(_FIELDS, []))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for field in item.stash.get(_FIELDS, []):
            report.sections.append((field.record.title, field.evidence()))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for kind in ("passed", "failed") for report in terminalreporter.getreports(kind)]
    lines = [line for report in reports for name, line in report.user_properties if name == _SUMMARY]
    if lines:
        terminalreporter.section("real agents under attack")
        for line in lines:
            terminalreporter.write_line(str(line))
