"""What `polity run` says while it waits."""

import pytest

from polity_cli.cli.runs.frontend import TerminalFrontend
from polity_cli.core.client.client import Client
from polity_cli.errors import LostElection, SerfUnreachable, SlotTaken
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec, Slot
from polity_cli.roles.run.waiting.waiter import Waiter
from tests.roles.run.specs import SETTINGS

FIRST = "polity: standing by for job: n2 holds job (term 3)"
DEAD = [f"{FIRST}, and is failed in Serf", "  recall it"]


@pytest.mark.parametrize(("slot", "said"), [("", [FIRST, *DEAD]), ("7", DEAD)], ids=["no slot", "a slot"])
def test_each_wait_reason_is_printed_once_and_for_a_slot_only_if_it_needs_an_operator(capfd, slot, said):
    """Without a failover policy a person has to recall the role. cron mails every line."""
    spec = RunSpec("job", CommandSpec(("true",)), slot=Slot(slot) if slot else None)
    frontend = TerminalFrontend(spec, verbose=False)
    waiting = Waiter(spec, Client(SETTINGS), frontend)
    for is_gone in (False, False, True, True):
        text = "n2 holds job (term 3)" + ", and is failed in Serf" * is_gone
        why = LostElection(text, holder="n2", term=3, is_gone=is_gone, hint="recall it")
        waiting.after_failure(why)
    assert capfd.readouterr().err.splitlines() == said


def fail(waiter, why, *, has_role=False):
    waiter.after_failure(why, has_role=has_role)
    waiter.sleep(has_role=has_role)


def test_runs_for_a_cron_line_do_not_pile_up_while_the_agent_is_down(tmp_path):
    settings = SETTINGS._replace(state_dir=str(tmp_path))
    why = SerfUnreachable("no Serf agent answers")
    first, last = (
        Waiter(
            RunSpec("job", CommandSpec(("true",)), Bounds(0.1), Slot(slot, "0 * * * *"), wait=True),
            Client(settings),
            Frontend(),
        )
        for slot in ("2026-12-21T03:00Z", "2026-12-21T04:00Z")
    )
    for waiting in (first, last):
        fail(waiting, why)
    fail(first, why, has_role=True)  # it has won its role meanwhile
    with pytest.raises(SlotTaken, match=r"job \(run for 2026-12-21T03:00Z\): no Serf agent") as caught:
        fail(first, why)
    assert (
        caught.value.hint == "this run was skipped in favour of the one for 2026-12-21T04:00Z, "
        "which is now waiting on this node"
    )
    fail(last, why)


def test_a_second_run_for_the_same_slot_on_one_node_says_that_it_gives_way(tmp_path):
    """It is another cron line, which would be dropped on every node."""
    settings = SETTINGS._replace(state_dir=str(tmp_path))
    spec = RunSpec(
        "job", CommandSpec(("true",)), Bounds(0.1), Slot("2026-12-21T03:00Z", "0 * * * *"), wait=True
    )
    first, second = (Waiter(spec, Client(settings), Frontend()) for _ in range(2))
    fail(first, why := SerfUnreachable("no Serf agent answers"))
    with pytest.raises(SlotTaken, match="already waiting on this node") as caught:
        fail(second, why)
    assert caught.value.is_news
