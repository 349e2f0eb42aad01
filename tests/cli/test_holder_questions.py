"""Who holds a role and why, whether this node does, and the manual's commands that wait for a lock."""

import os
import re
import shlex
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from polity_cli import LostElection
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.consensus.endings import HOLDER_GONE
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.holder_notes import given_reason, note_in_ledger
from polity_cli.core.operations.user_reasons import user_reason
from polity_cli.devcluster import wait_for
from polity_cli.roles.run.reasons import RUN_STARTS, lease_over
from tests.cli.on_nodes import ask, run
from tests.real.cluster.autoscaling import OPTIONS
from tests.real.cluster.holds import connect
from tests.support.forked_commands import run_on
from tests.support.pages import blocks
from tests.support.terminals import read_to_end

REASON = "testing `polity drain n2`"


def has_note(text, role, holder="n1"):
    since = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"
    return re.search(f"{holder} has held {role} since {since}; reason: {REASON}", text)


def has_only_reason(text, role):
    return f"n1 acquired {role} with the reason: {REASON}" in text and "since" not in text


def wait_until_logged(node, role):
    wait_for(lambda: REASON in run_on(node, "log", role, "--cached").stdout, 30, "the announcement")


def on_terminal(node, *words):
    master, slave = os.openpty()
    with subprocess.Popen([sys.executable, "-m", "polity_cli", *words], env=node.env, stdout=slave):
        os.close(slave)
        shown = read_to_end(master).decode()
    os.close(master)
    return shown


def test_a_lost_election_and_who_on_a_terminal_show_the_reason_and_the_start(nodes):
    n1, n2, _ = nodes.nodes
    run(n1, "elect", "why", "--reason", REASON, code=0)
    wait_until_logged(n2, "why")
    assert has_note(run(n2, "elect", "why", code=3)[1], "why")
    assert has_note(on_terminal(n2, "who", "why"), "why")
    assert has_only_reason(on_terminal(n2, "who", "why", "--cached"), "why")
    with connect(n2) as polity, pytest.raises(LostElection) as lost:
        polity.run_election("why").result()
    assert has_only_reason(*lost.value.__notes__, "why")

    assert run(n2, "elect", "why", "--quiet", code=3) == ("", "")
    assert run(n2, "who", "why", code=0) == ("n1 holds why (term 1)\n", "")
    assert on_terminal(n2, "who", "why", "-q").split() == ["n1"]


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--wait-for", "1")])
def test_a_refused_lock_shows_them_on_the_holder_and_on_other_nodes(nodes, options):
    role = f"why-locked{len(options)}"
    with connect(nodes["n1"]) as polity, polity.hold(role, reason=REASON):
        for node in nodes.nodes[:2]:
            wait_until_logged(node, role)
            refused = node.polity("run", role, *options, "--", "true")
            assert refused.returncode == 3
            assert (has_only_reason if options else has_note)(refused.stderr, role)


@pytest.mark.slow
def test_a_voter_that_was_down_does_not_show_its_return_as_the_start(cluster):
    n1, n2, n3 = cluster(3, **OPTIONS).nodes
    run(n1, "elect", "first", "--wait", "--timeout", "60", code=0)
    n3.kill()
    with connect(n1) as polity:
        polity.run_election("primary").result()
        won_at = time.time()
        wait_for(lambda: time.time() > won_at + 3, 30, "a later second")
    n3.start()
    run(n1, "voters", "--ready", "--wait", "--timeout", "60", code=0)
    n2.kill()  # the next election needs n3, which then logs the term
    run(n3, "elect", "primary", "--wait", "--timeout", "60", code=3)

    def logged(*options):
        return re.search(r"\d{4}-\S+ \S+", run(n3, "log", "primary", *options, code=0)[0])[0]

    wait_for(lambda: run_on(n3, "log", "primary", "--cached").returncode == 0, 30, "the announcement")
    assert logged("--cached") > logged()
    assert f"since {logged()}" in run(n3, "elect", "primary", code=3)[1]
    assert f"since {logged()}" in on_terminal(n3, "who", "primary")
    assert "since" not in on_terminal(n3, "who", "primary", "--cached")


def test_the_reason_of_a_proposal_that_lost_is_not_shown():
    chosen, lost = Tenure(1, "n1", b"chosen"), Tenure(1, "n1", b"lost")
    log = [entry_of(lost, 0, is_chosen=False, reason="other")]
    ledger = SimpleNamespace(history=lambda *_: log, irregular_roles=list)
    assert note_in_ledger(ledger, "role", chosen) == ""
    log.append(entry_of(chosen, 0, is_chosen=False, reason="nightly [command 12ab]"))
    assert note_in_ledger(ledger, "role", chosen).endswith(" reason: nightly")


@pytest.mark.slow
def test_a_program_that_cannot_read_the_ledger_gets_the_reason_from_the_voters(nodes, monkeypatch):
    monkeypatch.setattr(LedgerReader, "read", lambda self, function, default: default)
    with connect(nodes["n1"]) as n1, connect(nodes["n2"]) as n2, n1.hold("no-ledger", reason=REASON):
        attempts = [polity.hold("no-ledger", wait=False).acquire for polity in (n1, n2)]
        attempts.append(lambda: n2.run_election("no-ledger").result())
        with ThreadPoolExecutor(1) as pool:
            assert [pool.submit(attempt).exception().reason for attempt in attempts] == [REASON] * 3


@pytest.mark.parametrize(
    ("stored", "given"),
    [
        ("nightly [command 12ab]", "nightly"),
        (f"{lease_over('n1')}: step 2: indexes", "step 2: indexes"),
        (f"{HOLDER_GONE} for 5 s: nightly", "nightly"),
        (lease_over("n1"), ""),
        (RUN_STARTS, ""),
        (user_reason(RUN_STARTS), RUN_STARTS),
        ('"quoted"', '"quoted"'),
    ],
)
def test_the_reason_of_an_error_has_only_what_the_user_gave(stored, given):
    assert given_reason(stored) == given


def test_who_self_answers_without_competing(nodes):
    n1, n2, _ = nodes.nodes
    assert run(n2, "who", "me", "--self", "-q", code=4) == ("", "")
    assert ask(n1, "elect", "me", code=0)["term"] == 1
    assert run(n1, "who", "me", "--self", "-q", code=0) == ("", "")
    assert run(n2, "who", "me", "--self", "-q", code=3) == ("", "")
    assert ask(n2, "who", "me", "--self", code=3)["holder"] == "n1"
    assert "cannot be used together" in run(n1, "who", "me", "--self", "--cached", code=2)[1]
    run(n1, "resign", "me", code=0)
    assert ask(n1, "who", "me", "--self", code=4)["outcome"] == "vacant"


def test_each_seat_counts_for_who_self_and_has_its_own_note(nodes):
    n1, n2, n3 = nodes.nodes
    role = "us", "--max", "2"
    run(n1, "who", *role, "--self", code=4)
    seats = {node: ask(node, "elect", *role, "--reason", REASON, code=0)["role"] for node in (n1, n2)}
    for node, seat in seats.items():
        run(node, "who", *role, "--self", code=0)
        wait_until_logged(n3, seat)
        assert has_note(run(n3, "elect", *role, code=3)[1], seat, node.name)
    run(n3, "who", *role, "--self", code=3)


@pytest.mark.slow
def test_who_self_is_unknown_on_a_holder_without_a_quorum(cluster):
    n1, *others = cluster(3, voters="agent").nodes
    run(n1, "elect", "me", code=0)
    for node in others:
        node.kill()
    assert "no quorum" in run(n1, "who", "me", "--self", "-q", "--timeout", "2", code=5)[1]


@pytest.mark.slow
def test_the_replacement_for_consul_lock_is_not_taken_for_a_service(nodes):
    (line,) = [block for block in blocks("getting-started/comparison", "sh") if "reindex" in block]
    for node in nodes.nodes:
        assert node.polity(*shlex.split(line)[1:-1], "true").returncode == 0
    with connect(nodes["n1"]) as polity:
        assert "reindex" in polity.status().vacant


@pytest.mark.slow
def test_no_node_starts_before_the_guides_migration_has_finished(nodes, tmp_path):
    (line,) = [block for block in blocks("guides/locks", "sh") if "migrate" in block]
    for name, script in {
        "migrate-database": "[ -e log ] || { sleep 2; echo migrated >>log; }",
        "run-web": "echo started >>log",
    }.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    path = {"PATH": f"{tmp_path}:{os.path.dirname(sys.executable)}:{os.defpath}"}
    with ExitStack() as stack:
        for node in nodes.nodes:
            stack.enter_context(subprocess.Popen(line, shell=True, cwd=tmp_path, env=node.env | path))
    assert (tmp_path / "log").read_text().split() == ["migrated", "started", "started", "started"]
