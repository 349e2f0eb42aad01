"""Each checker of the random outage test rejects a falsified observation and accepts the true one."""

import json
import random

import pytest

from tests.real.hosts.outages import checkers
from tests.real.hosts.outages.draws import draw_step, service_add
from tests.real.hosts.outages.healing import remedies
from tests.real.hosts.outages.promises import keeps_promise
from tests.real.hosts.outages.steps import Action, Result, Step, polity, set_up_again
from tests.real.hosts.outages.view import MOUNT, NODES, Internals, Line, Machine, View

WEB = "web.service"
LINE = Line((WEB,))
DOWN = {"level": "error", "kind": "down", "role": "web", "text": "", "hint": "on db2, `systemctl start web`"}


def seen(on="db1", pid=7, state="running", problems=(), **marks):
    """db1 and db2 have `web`."""
    machines = {
        node: Machine({WEB: pid} if node == on else {}, {"web": LINE}, {}, frozenset([WEB]))
        for node in NODES[:2]
    }
    row = {"role": "web", "state": state, "members": [WEB], "is_up": bool(on), "is_stopped": False}
    row["unfit"] = {}
    row |= {"holders": [on] if on else [], "standbys": list(set(machines) - {on}) if on else []}
    work = {"services": [row], "jobs": [], "held": [], "problems": list(problems)}
    for mark in ("pinned", "paused", "drained"):
        work[mark] = [{"name": marks[mark]}] if mark in marks else []
    nodes = [{"node": node, "status": "alive", "has_report": True, "enrolled": True} for node in NODES]
    voter_list = {"voters": nodes, "polity": "a1", "epoch": 1, "rule": "more than 50 %, at least 2"}
    status = {"work": work, "nodes": nodes, "electorate": voter_list}
    return View(machines | {"db3": Machine({}, {}, {})}, status, 3 if problems else 0)


def doctored(view, node, **fields):
    return view._replace(machines=view.machines | {node: view.machines[node]._replace(**fields)})


def command(verb, *words, role="web", target=""):
    return polity(verb, "db1", *words, role=role, target=target)


def claims(findings):
    return " ".join(sorted({finding[:2] for finding in findings}))


PAUSED = seen(on=None, state="paused", paused="web")
MOVE = command("transfer", target="db2")


def test_a_resource_on_two_nodes_is_distinguished_from_one_that_moves_while_observed():
    both = {"db1": {WEB: 7}, "db2": {WEB: 8}}
    assert claims(checkers.on_two_nodes(both, both)) == "O1"
    assert claims(checkers.on_two_nodes(both, both | {"db1": {}})) == ""


@pytest.mark.parametrize(
    ("exit_codes", "after", "expected"),
    [
        ({MOVE: 0}, seen(on="db2"), ""),
        ({MOVE: 0}, seen(), "O3"),
        ({MOVE: 3}, seen(on="db2"), "O2"),
        ({MOVE: 1}, seen(), "O3"),
        ({MOVE: 5}, seen(), "O3"),
        ({command("service remove", role="cache"): 0}, seen(on="db2"), "O2"),
        ({command("service remove"): 0}, seen(), "O3"),
        ({command("service reload"): 0}, seen(pid=8), "O2"),
        ({service_add(seen(), "db1", "web", LINE): 0}, seen(), ""),
        ({service_add(seen(), "db1", "web", LINE): 0}, seen(pid=8), "O2"),
        ({service_add(seen(), "db3", "web", LINE): 0}, seen(), "O3"),
        ({command("pause"): 0}, PAUSED, ""),
        ({command("pause"): 0}, seen(paused="web"), "O3"),
        ({command("pin"): 3}, seen(pinned="web"), "O4"),
        ({command("pin", "--all", role=""): 0, MOVE: 0}, seen(on="db2"), "O3"),
        ({command("pin"): 0, command("pause"): 3}, seen(pinned="web"), ""),
        ({command("pin"): 0, command("pause"): 3}, PAUSED, "O2 O3 O4"),
        ({command("pause"): 0, command("resume"): 0}, seen(pid=8), ""),
        ({command("drain", role="", target="db1"): 0}, seen(drained="db1"), "O3"),
        ({command("job run", role="report"): 0}, seen(), "O3"),
        ({command("clear"): 0}, doctored(seen(), "db3", guarded=frozenset([WEB])), "O4"),
        ({Action("cut", "db3"): 0}, seen(pid=8), "O2"),
    ],
)
def test_a_step_is_checked_against_its_contracts(exit_codes, after, expected):
    results = [Result(action, code, "", 1, after.machines) for action, code in exit_codes.items()]
    assert claims(checkers.check_step(results, seen(), after)) == expected


def at_home(home):
    services = {"web": LINE.having("--prefer", home)}
    return doctored(doctored(seen(), "db1", services=services), "db2", services=services)


def with_voter_list(**fields):
    status = seen().status
    return seen()._replace(status=status | {"electorate": status["electorate"] | fields})


TWO_VOTERS = with_voter_list(voters=seen().status["nodes"][:2], epoch=3)
OLD = Internals(frozenset([("web", "old")]), agent="old", serf="old")
RELOADED = OLD._replace(supervisors=frozenset([("web", "new")]))


@pytest.mark.parametrize(
    ("action", "kept", "broken"),
    [
        (command("rebalance"), at_home("db1"), at_home("db2")),
        (command("clear"), seen(), seen(problems=[DOWN | {"hint": "`polity clear web`"}])),
        (command("voters remove", target="db3"), TWO_VOTERS, seen()),
        (command("voters sync"), seen(), TWO_VOTERS),
        (command("voters rule", "--min-votes=1"), with_voter_list(rule="at least 1"), seen()),
        (command("transfer", "--force", target="db3"), seen(on="db2", pid=8), seen()),
    ],
)
def test_a_promised_result_is_compared_with_the_cluster_state(action, kept, broken):
    result = Result(action, 0, "", 1, seen().machines)
    assert keeps_promise(result, seen(), kept)
    assert not keeps_promise(result, seen(), broken)


@pytest.mark.parametrize(
    ("action", "kept", "broken"),
    [
        (command("service reload"), RELOADED, OLD),
        (command("upgrade", role=""), RELOADED._replace(agent="new"), RELOADED),
        (set_up_again("db2", ""), OLD, OLD._replace(serf="new")),
        (command("dissolve --yes"), OLD._replace(state_files=frozenset(["ledger.dissolved-1"])), OLD),
    ],
)
def test_a_promised_result_is_compared_with_the_processes_and_files(action, kept, broken):
    result = Result(action, 0, "", 1, seen().machines, at_start=OLD)
    assert keeps_promise(result._replace(at_exit=kept), seen(), seen())
    assert not keeps_promise(result._replace(at_exit=broken), seen(), seen())


def test_a_removal_may_stop_what_was_adopted_a_moment_earlier():
    before = doctored(seen(), "db1", services={}, guarded=frozenset())
    after = doctored(before, "db1", running={})
    actions = service_add(before, "db1", "web", LINE), command("service remove")
    results = [Result(action, 0, "", 1, after.machines) for action in actions]
    assert claims(checkers.check_step(results, before, after)) == ""
    assert claims(checkers.check_step(results[1:], before, after)) == "O2"


def test_a_repeated_command_may_refuse_only_if_nothing_is_half_done():
    def verdict(after):
        result = Result(command("pause"), 3, "", 1, after.machines, is_repeated=True)
        return claims(checkers.check_step([result], seen(), after))

    assert [verdict(after) for after in (seen(), PAUSED, seen(paused="web"))] == ["", "", "O4"]


@pytest.mark.parametrize(
    ("view", "expected"),
    [
        (seen(), ""),
        (PAUSED, ""),
        (seen(on=None, state="down", problems=[DOWN]), ""),
        (seen(on=None, state="down", problems=[DOWN | {"hint": "there is no standby: start it"}]), "O5"),
        (seen(on=None, state="down"), "O5"),
        (seen(state="down", problems=[DOWN]), "O5"),
        (seen()._replace(exit_code=5), "O5"),
        (doctored(seen(), "db1", running={}), "O5"),
        (doctored(seen(), "db1", is_cut=True), "O5"),
        (doctored(seen(), "db1", in_transition={WEB}), "O5"),
        (doctored(seen(), "db2", services={}), "O5"),
        (doctored(seen(), "db2", jobs={"report": "work"}), "O5"),
        (doctored(PAUSED, "db2", running={WEB: 8}), "O5"),
    ],
)
def test_the_status_is_compared_with_the_machines(view, expected):
    assert claims(checkers.unrest(view)) == expected


def test_recovery_follows_the_hint_and_a_missing_service_is_reported():
    down = seen(on=None, state="down", problems=[DOWN])
    assert [str(action) for action in remedies(down)] == ["db2: systemctl start web"]
    assert (claims(checkers.missing_work(down)), claims(checkers.missing_work(seen()))) == ("O6", "")


@pytest.mark.parametrize(
    ("view", "expected"),
    [
        (seen(), ""),
        (PAUSED, ""),
        (seen(on=None, pinned="web"), ""),
        (seen(on=None, problems=[DOWN]), "O8"),
        (seen(on=None, drained="db1"), "O8"),
        (seen(on=None, drained="db1")._replace(stopped={("db2", "web")}), ""),
    ],
)
def test_a_service_with_an_eligible_node_must_return_without_a_hint(view, expected):
    assert claims(checkers.not_returned(view)) == expected


@pytest.mark.parametrize(
    ("action", "before", "expected"),
    [
        (MOVE, seen(), [("db1", "web")]),
        (Action("shut down site", "db1"), seen(), [("db1", "web")]),
        (Action("pull plug", "db1"), seen(), []),
        (MOVE, seen(on="db2"), []),
    ],
)
def test_only_a_planned_stop_requires_a_final_save(action, before, expected):
    after = seen(on="db2")
    results = [Result(action, 0, "", 1, after.machines)]
    assert list(checkers.planned_stops(results, before, after)) == expected


@pytest.mark.parametrize(("exit_code", "after", "expected"), [(0, seen(on="db2"), ""), (124, seen(), "O9")])
def test_an_unhealthy_server_must_exit_in_time(exit_code, after, expected):
    result = Result(Action("hang", "db1", role="web", target=WEB), exit_code, "", 1, after.machines)
    assert claims(checkers.check_step([result], seen(), after)) == expected


@pytest.mark.parametrize(
    ("problems", "is_reported"), [([], False), ([DOWN | {"role": "db", "kind": "data_unwritable"}], True)]
)
def test_a_full_disk_must_be_an_error(problems, is_reported):
    fields = {"running": {MOUNT: 1}, "services": {"db": Line((MOUNT,))}, "is_disk_full": True}
    view = doctored(seen(problems=problems), "db3", **fields)
    assert ("O9" not in claims(checkers.unrest(view))) == is_reported


def test_a_traceback_is_found():
    assert claims(checkers.tracebacks({"db1": "up\nTraceback (most recent call last):\n"})) == "O7"
    assert claims(checkers.tracebacks({"db1": "up\n"})) == ""


def test_a_step_is_reproducible_from_its_seed_and_from_its_json():
    for seed in range(500):
        step = draw_step(random.Random(seed), seen())
        assert step == draw_step(random.Random(seed), seen()) == Step.from_json(json.dumps(step))


@pytest.mark.parametrize(
    ("exit_code", "output", "is_found"),
    [(0, "", True), (8, "was saved", True), (8, "was rolled back: polity does not manage it", False)],
)
def test_add_must_report_a_resource_that_it_leaves_unmanaged(exit_code, output, is_found):
    view = doctored(seen(), "db1", services={}, guarded=frozenset())
    result = Result(service_add(view, "db1", "web", LINE), exit_code, output, 1, view.machines)
    assert any(text.startswith("O10") for text in checkers.check_step([result], view, view)) == is_found
