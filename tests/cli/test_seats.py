"""`--max` on `elect`, `resign`, `who` and `run`."""

import json

import pytest

from polity_cli.core.operations.seats import check_seats, read_seats, seat_names, split_seat
from polity_cli.errors import BadInput
from polity_cli.system.clock import Deadline
from tests.cli.on_nodes import ask, run
from tests.support.forked_commands import run_on


@pytest.mark.slow
def test_nodes_acquire_show_and_release_seats(nodes):
    n1, n2, n3 = nodes.nodes
    two = ("pool", "--max", "2")
    assert "all 2 seats of pool are vacant" in run(n1, "who", *two, code=4)[1]
    out, err = run(n1, "elect", *two, code=0)
    assert out == "n1 holds pool (term 1)\n"
    assert "1 of 3 voters may fail" in err
    assert ask(n2, "elect", *two, code=0)["seats"] == [
        {"seat": 2, "role": "pool#2", "holder": "n2", "term": 1}
    ]
    assert "all 2 seats of pool are taken: n1, n2" in ask(n3, "elect", *two, code=3)["error"]
    assert run(n3, "who", *two, code=0)[0] == "n1 holds pool (term 1)\nn2 holds pool#2 (term 1)\n"
    assert run(n2, "who", *two, "--cached", "-q", code=0)[0] == "n1\nn2\n"
    assert "n3 holds none of the first 2 seats" in ask(n3, "resign", *two, code=3)["error"]
    run(n1, "resign", *two, code=0)
    assert run(n2, "elect", *two, code=0)[0] == "n2 already holds pool#2 (term 1)\n"
    shown = ask(n3, "who", *two, code=0)
    assert (shown["role"], [seat["holder"] for seat in shown["seats"]]) == ("pool#2", [None, "n2"])
    run(n2, "elect", "pool#3", code=0)
    assert "another process allows more than 2" in run(n3, "who", *two, "--address", code=0)[1]
    assert [it["seat"] for it in ask(n2, "resign", "pool", "--max", "3", code=0)["seats"]] == [2, 3]
    ask(n2, "resign", *two, code=4)


def test_a_command_learns_its_seat(nodes, tmp_path):
    run(nodes["n1"], "elect", "sät", code=0)
    words = ("--max", "2", "--report", str(tmp_path / "report"), "sh", "-c", "echo $POLITY_ROLE $POLITY_SEAT")
    assert run(nodes["n2"], "run", "sät", *words, code=0)[0] == "sät#2 2\n"
    assert json.loads((tmp_path / "report").read_text())["role"] == "sät#2"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("run", "a", "--max", "2", "--slot-id", "1", "true"), "either a slot or --max"),
        (("resign", "a", "--max", "2", "--term", "1"), "cannot be used together"),
        (("elect", "a" * 126, "--max", "10"), "shorten the name by 1 byte"),
        (("who", "a", "--max", "65"), "64"),
    ],
)
def test_invalid_seat_options_are_usage_errors(nodes, words, said):
    done = run_on(nodes["n1"], *words)
    assert done.returncode == 2
    assert said in done.stderr


@pytest.mark.parametrize("seats", [0, 65, 2.0, True])
def test_the_number_of_seats_is_checked_for_the_library(seats):
    with pytest.raises(BadInput, match="holders at once"):
        check_seats("web", seats)


def test_only_the_suffixes_of_seats_are_split_off():
    assert split_seat("a#b#64") == ("a#b", 64)
    assert {split_seat(name)[1] for name in ("web", "web#1", "web#02", "web#65", "#2")} == {1}


@pytest.mark.parametrize("role", ["m", "m n", "mm"])
def test_all_seats_are_found_in_a_listing_of_many_roles(simulated, role):
    cluster = simulated(3)
    session = cluster.session("n1")
    for name in (role, *(f"{role}{sign}{n}" for sign in "!#z" for n in range(2, 30)), "a"):
        session.elect(name)
    cluster.done.clear()
    seating = read_seats(session, role, seat_names(session, role, 20, Deadline(5)), Deadline(5))
    assert (len(seating.held), len(seating.above), cluster.done) == (20, 9, [])
