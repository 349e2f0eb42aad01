"""A command is a service only if it says so."""

import pytest

from polity_cli.core.operations import uses
from polity_cli.system.clock import Deadline
from tests.cli.on_nodes import run
from tests.support.sessions import session_on


def finishes_background_work(node, folder, role, *options):
    path = folder / "output"
    path.unlink(missing_ok=True)
    run(node, "run", role, *options, "--", "sh", "-c", f"(sleep 1.5; touch {path}) &", code=0)
    return path.exists()


@pytest.mark.parametrize("option", ["--lease=20", "--take-over"])
def test_no_option_turns_a_waiting_lock_into_a_service(nodes, tmp_path, option):
    assert finishes_background_work(nodes["n1"], tmp_path, f"dump{option}", "--wait", option)


def test_a_waiting_lock_on_the_role_of_a_service_stays_a_lock_and_keeps_the_record(nodes, tmp_path):
    n1, n2, _ = nodes.nodes
    assert not finishes_background_work(n1, tmp_path, "recorded", "--service")
    assert finishes_background_work(n2, tmp_path, "recorded", "--wait")
    assert run(n2, "run", "recorded", "--wait", "--linger", "60", "--", "echo", "ran", code=0)[0] == "ran\n"
    with session_on(n2) as session:
        assert uses.is_service(session, "recorded", Deadline(30))
