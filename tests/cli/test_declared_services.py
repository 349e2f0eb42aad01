"""A command is a service if it says so, or if it waits indefinitely for a role that is recorded as one."""

import pytest

from polity_cli.devcluster import wait_for
from tests.cli.on_nodes import run
from tests.real.cluster.runs import end, running
from tests.real.cluster.waiters import waiting


def finishes_background_work(node, folder, role, *options):
    path = folder / "output"
    path.unlink(missing_ok=True)
    run(node, "run", role, *options, "--", "sh", "-c", f"(sleep 1.5; touch {path}) &", code=0)
    return path.exists()


@pytest.mark.parametrize("option", ["--lease=20", "--take-over"])
def test_no_option_turns_a_waiting_lock_into_a_service(nodes, tmp_path, option):
    assert finishes_background_work(nodes["n1"], tmp_path, f"dump{option}", "--wait", option)


def test_a_recorded_service_needs_no_option_until_it_is_forgotten(nodes, tmp_path):
    n1, n2, _ = nodes.nodes
    run(n1, "run", "recorded", "--service", "--", "true", code=0)
    assert not finishes_background_work(n2, tmp_path, "recorded", "--wait")
    assert finishes_background_work(n2, tmp_path, "recorded", "--wait-for", "60")

    task = "run", "recorded", "--wait", "--linger", "60", "--", "echo", "ran"
    out, err = run(n2, *task, code=2)
    assert (out, "cannot have --linger" in err, "`polity forget recorded`" in err) == ("", True, True)
    run(n2, "forget", "recorded", code=0)
    assert run(n2, *task, code=0)[0] == "ran\n"
    assert finishes_background_work(n2, tmp_path, "recorded", "--wait")


def test_a_waiter_becomes_a_service_if_the_role_is_recorded_as_one_meanwhile(nodes):
    n1, n2, n3 = nodes.nodes
    run(n1, "elect", "late", code=0)
    with running(n2, "late", "--wait", "--", "sh", "-c", "sleep 20 >&- 2>&- &") as waiter:
        wait_for(lambda: "n2" in waiting(n3, "late"), 60, "n2 to wait")
        run(n1, "run", "late", "--service", "--", "true", code=0)
        code, _, err = end(waiter)
    assert (code, "Run servers in the foreground" in err, "--leave-running" in err) == (0, True, False)
