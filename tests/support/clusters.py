"""Fixtures that start real Serf clusters: one per test, or one for all tests of a module.

    def test_a(cluster):             nodes = cluster(3).nodes                  stopped after the test
    def test_b(shared_cluster):      nodes = shared_cluster(5, voters="agent").nodes

Tests that use them get the mark `serf`. The report of a failed test includes the end of each node's logs:
their folder is deleted with the cluster.
"""

import signal
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from polity_cli.devcluster import DevCluster, DevNode, Settings, wait_for
from polity_cli.system.processes import of_environment, signal_all
from tests.support.forked_commands import ForkingNode

ClusterFactory = Callable[..., DevCluster]
_CLUSTERS = pytest.StashKey[list[DevCluster]]()
_LOG_LINES = 40


def wait_until_voting(nodes: Sequence[DevNode]) -> None:
    """Waits for the first start of these nodes' agents, so that it uses up no time limit of a command."""

    def is_starting(node: DevNode) -> bool:
        is_non_voter = node.settings.voters == "non-voter" and "--vote" not in node.settings.agent_command
        ready = "serving as" if is_non_voter else "voting as"
        return node.voter_pid is not None and ready not in node.voter_log.read_text(errors="replace")

    wait_for(lambda: not any(map(is_starting, nodes)), 60, "the agents to vote")


def commands_of(node: DevNode) -> list[int]:
    """The processes of polity that have this node's environment."""
    found = []
    for pid in of_environment(f"POLITY_STATE_DIR={node.state_dir}"):
        with suppress(OSError):
            if b"polity_cli" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                found.append(pid)
    return found


class ForkingCluster(DevCluster):
    def _add(self, settings: Settings) -> DevNode:
        node = super()._add(settings)
        node.__class__ = ForkingNode
        return node


@contextmanager
def started_cluster(size: int, **options: Any) -> Iterator[DevCluster]:
    """A cluster that leaves no command behind.

    The watchdog of a killed run tries for a minute to give its role back, and the next cluster has the same
    addresses.
    """
    made = ForkingCluster(size, **options)
    try:
        with made:
            yield made
    finally:
        for node in made.nodes:
            signal_all(commands_of(node), signal.SIGKILL)


@pytest.fixture
def used_clusters(request: pytest.FixtureRequest) -> list[DevCluster]:
    """The clusters of this test. A fixture that provides one appends it."""
    return request.node.stash.setdefault(_CLUSTERS, [])


@pytest.fixture
def cluster(used_clusters: list[DevCluster]) -> Iterator[ClusterFactory]:
    """Starts clusters that stop with the test. The arguments are those of DevCluster."""
    with ExitStack() as stack:

        def make(size: int, **options: Any) -> DevCluster:
            made = stack.enter_context(started_cluster(size, **options))
            used_clusters.append(made)
            wait_until_voting(made.nodes)
            return made

        yield make


@pytest.fixture(scope="module")
def _module_clusters() -> Iterator[Callable[..., DevCluster]]:
    with ExitStack() as stack:
        made: dict[str, DevCluster] = {}

        def get(size: int, **options: Any) -> DevCluster:
            key = repr((size, sorted(options.items())))
            if key not in made:
                made[key] = stack.enter_context(started_cluster(size, **options))
                wait_until_voting(made[key].nodes)
            return made[key]

        yield get


@pytest.fixture
def shared_cluster(
    used_clusters: list[DevCluster], _module_clusters: Callable[..., DevCluster]
) -> ClusterFactory:
    """Like `cluster`, but tests of a module with the same arguments share a cluster. It is healed first.

    The nodes keep the state of earlier tests: use a role of your own, and do not add nodes.
    """

    def get(size: int, **options: Any) -> DevCluster:
        shared = _module_clusters(size, **options)
        shared.heal()
        used_clusters.append(shared)
        return shared

    return get


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for node in (node for made in item.stash.get(_CLUSTERS, []) for node in made.nodes):
            for log in (node.serf_log, node.voter_log):
                if log.exists():
                    lines = log.read_text(errors="replace").splitlines()[-_LOG_LINES:]
                    report.sections.append((f"{node.name} {log.name}", "\n".join(lines)))
    return report
