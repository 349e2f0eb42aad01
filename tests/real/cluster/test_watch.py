"""`polity watch` on real agents: it reports every change, whatever is lost or killed meanwhile."""

import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from threading import Timer
from typing import IO, Any

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.commands import OK, ask
from tests.support.clusters import ClusterFactory
from tests.support.shapes import mismatches
from tests.support.watching import Receiver, receiver, secret_file

NEVER = ("--every", "3600")


@pytest.fixture(scope="module")
def agents_output(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("watch") / "output"


@pytest.fixture(scope="module")
def webhook() -> Iterator[Receiver]:
    with receiver() as server:
        yield server


@pytest.fixture
def nodes(shared_cluster: ClusterFactory, agents_output: Path, webhook: Receiver) -> DevCluster:
    config = agents_output.with_name("polity.toml")
    command = f"echo $POLITY_NODE $POLITY_TERM $POLITY_HOLDER >>{agents_output}"
    config.write_text(
        f'[watch]\nroles = ["by-agents"]\nevery_s = 1\nexec = "{command}"\n'
        f'webhook = "{webhook.url}"\nsecret_file = "{secret_file(config.parent)}"\n'
    )
    made = shared_cluster(3, voters="agent", env={"POLITY_CONFIG": str(config), "no_proxy": "127.0.0.1"})
    assert ask(made["n1"], "found", "--expect", "3", "--min-votes", "2").code == OK
    return made


def read_line(watch: subprocess.Popen[str], stream: IO[str] | None) -> str:
    """Read the next line; kill a watcher that stays silent, so that no test hangs."""
    assert stream is not None
    timer = Timer(40, watch.kill)
    timer.start()
    try:
        line = stream.readline()
    finally:
        timer.cancel()
    assert line, "the watcher was silent"
    return line


def next_change(watch: subprocess.Popen[str]) -> dict[str, Any]:
    change = json.loads(read_line(watch, watch.stdout))
    assert mismatches(change) == []
    assert isinstance(change, dict)
    return change


def received(webhook: Receiver, role: str) -> list[dict[str, Any]]:
    """The changes of a role that the webhook received, after a check of their signatures."""
    requests = [request for request in webhook.requests if json.loads(request.body)["role"] == role]
    assert all(request.headers["X-Polity-Signature"] == request.signature() for request in requests)
    return [json.loads(request.body) for request in requests]


def end(watch: subprocess.Popen[str], number: int) -> tuple[int, str]:
    watch.send_signal(number)
    _, err = watch.communicate(timeout=60)
    return watch.returncode, err


@pytest.mark.slow
def test_changes_are_reported_in_order(nodes: DevCluster) -> None:
    n1 = nodes["n1"]
    assert ask(n1, "elect", "heard").code == OK
    with n1.popen("watch", "heard", "--json", *NEVER) as watch:
        changes = [next_change(watch)]
        # On the watcher's node, because an event may be lost on the way to others.
        for verb in ("recall", "elect", "recall"):
            assert ask(n1, verb, "heard").code == OK
            changes.append(next_change(watch))
        assert end(watch, signal.SIGTERM) == (128 + signal.SIGTERM, "")
    assert [(c["term"], c["previous_term"], c["holder"]) for c in changes] == [
        (1, 0, "n1"),
        (2, 1, None),
        (3, 2, "n1"),
        (4, 3, None),
    ]
    assert {(c["role"], c["node"]) for c in changes} == {("heard", "n1")}
    assert n1.running


@pytest.mark.slow
def test_without_events_changes_are_found_and_a_missing_quorum_is_logged(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    with n3.popen("watch", "--no-events", "--every", "0.3", "--since", "heard=1000") as watch:
        assert ask(n1, "elect", "unheard").code == OK
        assert read_line(watch, watch.stdout).endswith("Z n1 holds unheard (term 1)\n")
        for node in (n1, n2):
            node.pause_voter()
        assert read_line(watch, watch.stderr).startswith("polity: cannot determine the role holders: ")
        for node in (n1, n2):
            node.resume()
        assert ask(n2, "recall", "unheard").code == OK
        assert read_line(watch, watch.stdout).endswith("Z unheard is vacant (term 2)\n")
        code, err = end(watch, signal.SIGINT)
        assert (code, "the cluster answers again" in err) == (128 + signal.SIGINT, True)


@pytest.mark.parametrize("state", [("--state", "killed.watch"), ()], ids=["a file", "the default"])
@pytest.mark.slow
def test_a_killed_watcher_loses_no_change(
    nodes: DevCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: tuple[str, ...]
) -> None:
    monkeypatch.chdir(tmp_path)
    n1, n2, _ = nodes.nodes
    up, go, log = tmp_path / "up", tmp_path / "go", tmp_path / "log"
    command = f"touch {up}; until test -e {go}; do sleep 0.02; done; echo $POLITY_TERM >>{log}"
    role = "one" if state else "another"
    words = ("watch", role, *state, "--exec", command, "--every", "1")
    assert ask(n1, "elect", role).code == OK
    try:
        with n1.popen(*words, "--json") as watch:
            assert next_change(watch)["term"] == 1
            wait_for(up.exists, 30, "the command to start")
            assert ask(n2, "recall", role).code == OK
            assert next_change(watch)["term"] == 2, "stdout does not wait for the command"
            watch.kill()
            watch.wait()
        for node, verb in ((n2, "elect"), (n1, "recall"), (n1, "elect")):
            assert ask(node, verb, role).code == OK
    finally:
        go.touch()
    with n1.popen(*words, "--json") as watch:
        first = next_change(watch)
        if first["term"] == 2:  # the watcher was killed after it wrote the line and before it saved that
            first = next_change(watch)
        later = [first, next_change(watch), next_change(watch)]
        assert [(c["term"], c["previous_term"], c["holder"]) for c in later] == [
            (3, 2, "n2"),
            (4, 3, None),
            (5, 4, "n1"),
        ]
        wait_for(lambda: "5" in log.read_text(), 30, "the newest term to be delivered")
        assert end(watch, signal.SIGTERM)[0] == 128 + signal.SIGTERM
    # The first command may run twice, because no watcher saw it end.
    assert [term for term in log.read_text().split() if term != "1"] == ["2", "3", "4", "5"]
    assert log.read_text().split()[0] == "1"


def test_changes_while_the_serf_agent_is_down_are_reported_later(nodes: DevCluster) -> None:
    n1, n2, _ = nodes.nodes
    assert ask(n1, "elect", "away").code == OK
    with n1.popen("watch", "away", "--json", *NEVER) as watch:
        assert next_change(watch)["term"] == 1
        n1.kill_serf()
        assert ask(n2, "recall", "away").code == OK
        n1.start()
        assert next_change(watch)["term"] == 2
        code, err = end(watch, signal.SIGTERM)
        assert (code, "polity: cannot receive events: " in err) == (128 + signal.SIGTERM, True)


def test_a_webhook_receives_the_terms_after_the_given_one(
    nodes: DevCluster, webhook: Receiver, tmp_path: Path
) -> None:
    n1 = nodes["n1"]
    assert ask(n1, "elect", "posted").code == OK
    address = ("--webhook", webhook.url, "--webhook-secret-file", secret_file(tmp_path))
    words = ("--since", "posted=1", "--state", str(tmp_path / "state"), *address, *NEVER)
    with n1.popen("watch", "posted", "--json", *words) as watch:
        assert ask(n1, "recall", "posted").code == OK
        change = next_change(watch)
        assert (change["term"], change["previous_term"]) == (2, 1)
        wait_for(lambda: received(webhook, "posted") == [change], 30, "the webhook to receive the same")
        assert end(watch, signal.SIGTERM) == (128 + signal.SIGTERM, "")


def test_agents_report_changes_as_configured(
    nodes: DevCluster, agents_output: Path, webhook: Receiver
) -> None:
    n1, n2, _ = nodes.nodes

    def have_run(*lines: str) -> bool:
        output = agents_output.read_text().splitlines() if agents_output.exists() else []
        return set(lines) <= set(output)

    assert ask(n1, "elect", "by-agents").code == OK
    wait_for(lambda: have_run("n1 1 n1", "n2 1 n1", "n3 1 n1"), 30, "the commands of all agents")
    # An agent that is killed before it saves a delivery repeats it.
    outbox = Path(n1.state_dir) / "polity@n1.watch"
    wait_for(lambda: outbox.read_text().count('"by-agents": 1') == 2, 30, "n1 to save both deliveries")
    n1.kill_voter()
    assert ask(n2, "recall", "by-agents").code == OK
    n1.start_voter()
    wait_for(lambda: have_run("n1 2", "n2 2", "n3 2"), 30, "the commands of all agents")
    assert agents_output.read_text().splitlines().count("n1 1 n1") == 1, (
        "the first change is not delivered again"
    )
    everything = {(node.name, term) for node in nodes.nodes for term in (1, 2)}

    def were_posted() -> bool:
        return {(change["node"], change["term"]) for change in received(webhook, "by-agents")} == everything

    wait_for(were_posted, 30, "the posts of all agents")


@pytest.mark.slow
def test_a_new_role_is_reported_from_its_first_term(nodes: DevCluster, tmp_path: Path) -> None:
    n1, state = nodes["n1"], tmp_path / "state"
    words = ("--json", "--no-events", "--every", "3", "--state", str(state))
    with n1.popen("watch", "fresh", *words) as watch:
        wait_for(state.exists, 40, "the first poll")
        for verb in ("elect", "recall"):
            assert ask(n1, verb, "fresh").code == OK
        changes = [next_change(watch) for _ in range(2)]
        end(watch, signal.SIGTERM)
    assert [(c["term"], c["previous_term"], c["holder"]) for c in changes] == [(1, 0, "n1"), (2, 1, None)]


@pytest.mark.slow
def test_a_watcher_disconnects_safely_from_an_agent_with_hooks(cluster: ClusterFactory) -> None:
    (n1,) = cluster(1, voters="hook").nodes
    assert ask(n1, "found", "--expect", "1", "--min-votes", "1").code == OK
    assert ask(n1, "elect", "job").code == OK
    for _ in range(3):
        with n1.popen("watch") as watch:
            assert read_line(watch, watch.stdout)
            # This query keeps the hook busy while the watcher disconnects.
            with n1.popen("who", "job"):
                assert end(watch, signal.SIGTERM) == (128 + signal.SIGTERM, "")
        assert n1.running
