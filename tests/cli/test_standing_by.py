"""How `polity who` and `polity transfer` handle standbys."""

import os
import subprocess
import sys

import pytest

from polity_cli.core.consensus.places import Place
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.cli.on_nodes import ask, run
from tests.support.sessions import session_on
from tests.support.terminals import read_to_end


def hold(nodes, role, *waiters):
    """A run on n1 holds the role, and runs on these nodes stand by."""
    with session_on(nodes["n1"]) as session:
        session.elect(role, leased=True)
        for number, node in enumerate(waiters, start=1):
            session.leases.renew_place(role, Place(node, 0, 2 * number, 0), 600, deadline=Deadline(15))


def test_who_lists_the_standbys_except_in_a_pipe(nodes):
    hold(nodes, "queued", "n3", "n2")
    n1 = nodes["n1"]
    for flags in ((), ("--cached",)):
        assert ask(n1, "who", "queued", *flags, code=0)["waiting"] == ["n3", "n2"]
    assert run(n1, "who", "queued", code=0) == ("n1 holds queued (term 1)\n", "waiting: n3, n2\n")
    assert run(n1, "who", "-q", "queued", code=0) == ("n1\n", "")
    ours, theirs = os.openpty()
    subprocess.run(
        [sys.executable, "-m", "polity_cli", "who", "queued"], env=n1.env, stdout=theirs, check=True
    )
    os.close(theirs)
    assert read_to_end(ours).splitlines()[0] == b"n1 holds queued (term 1); waiting: n3, n2"
    os.close(ours)


def late(node, module, after, *words):
    """Runs a command whose time limit ends just as the function `after` of its module returns."""
    program = f"""
import sys
import polity_cli.cli.roles.{module} as command
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.main import main

owner = Invocation if {after!r} == "connect" else command
shipped = getattr(owner, {after!r})

def slow(invocation, *arguments):
    result = shipped(invocation, *arguments)
    invocation.deadline.at_s = 0
    return result

setattr(owner, {after!r}, slow)
main()
"""
    argv = [sys.executable, "-c", program, module, *words]
    return subprocess.run(argv, env=node.env, capture_output=True, text=True)


def test_who_reports_a_holder_found_just_before_the_timeout(nodes):
    hold(nodes, "just in time")
    done = late(nodes["n2"], "who", "decide", "just in time")
    assert (done.returncode, done.stdout) == (0, "n1 holds just in time (term 1)\n"), done.stderr


def test_a_transfer_that_runs_out_of_time_is_not_reported_as_bad_input(nodes):
    hold(nodes, "too late", "n3")
    done = late(nodes["n2"], "transfer", "connect", "too late", "--to", "n3")
    assert done.returncode == NoQuorum.exit_code, done.stderr


def test_without_a_ledger_who_queries_standbys_only_if_the_holder_runs_this_version(nodes, tmp_path):
    ask(nodes["n1"], "elect", "no run", code=0)
    answer = ask(nodes["n1"], "who", "no run", "--state-dir", str(tmp_path), code=0)
    assert (answer["holder"], answer["waiting"]) == ("n1", None)


@pytest.mark.slow
def test_a_transfer_from_polity_run_requires_a_standby_or_force(nodes):
    hold(nodes, "served", "n2")
    n1 = nodes["n1"]
    refused = ask(n1, "transfer", "served", "--to", "n3", code=2)
    assert refused["error"].startswith("n3 is not a standby for served")
    assert "--force" in refused["hint"]
    assert ask(n1, "transfer", "served", "--to", "n3", "--term", "9", code=3)["outcome"] == "guard"
    assert run(n1, "transfer", "served", "--to", "n2", code=0) == (
        "n2 holds served (term 3); n1 held it\n",
        "",
    )
    hold(nodes, "forced")
    assert ask(n1, "transfer", "forced", "--to", "n3", "--force", code=0)["outcome"] == "transferred"


@pytest.mark.slow
def test_a_transfer_to_a_node_that_is_no_standby_is_refused_even_if_the_role_was_once_elected(nodes):
    with session_on(nodes["n1"]) as session:
        session.elect("upgraded")
        session.recall("upgraded")
    hold(nodes, "upgraded")
    _, err = run(nodes["n1"], "transfer", "upgraded", "--to", "n3", code=2)
    assert "n3 is not a standby for upgraded" in err
