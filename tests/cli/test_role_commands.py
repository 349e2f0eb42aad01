"""`polity elect`, `recall`, `resign`, `transfer`, `who` and `roles`: exit codes, text and JSON."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

from polity_cli.devcluster import DevCluster
from tests.cli.on_nodes import ask, run
from tests.support.commands import polity
from tests.support.sessions import session_on


def test_one_node_wins_and_others_lose(nodes: DevCluster) -> None:
    won = ask(nodes["n1"], "elect", "a b", code=0)
    assert (won["outcome"], won["holder"], won["candidate"]) == ("won", "n1", "n1")
    held = ask(nodes["n1"], "elect", "a b", code=0)
    assert (held["outcome"], held["term"]) == ("held", won["term"])
    lost = ask(nodes["n2"], "elect", "a b", code=3)
    assert (lost["outcome"], lost["holder"], lost["candidate"]) == ("lost", "n1", "n2")
    assert run(nodes["n1"], "elect", "a b", code=0) == (f"n1 already holds a b (term {won['term']})\n", "")
    out, err = run(nodes["n3"], "elect", "a b", code=3)
    assert out == ""
    assert err.startswith("polity: n1 holds a b")


def test_an_election_does_not_import_bootstrap_voter_change_or_service_code(nodes):
    program = (
        "import sys\n"
        "from polity_cli.cli.group import cli\n"
        "assert cli.main(['elect', 'lean'], standalone_mode=False) == 0\n"
        "print(*sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], env=nodes["n1"].env, capture_output=True, text=True
    )
    assert done.returncode == 0, done
    unwanted = (
        "polity_cli.core.consensus.bootstrap",
        "polity_cli.core.consensus.reconfiguration",
        "polity_cli.core.membership.",
        "polity_cli.core.election.take_over",
        "polity_cli.core.wire.report",
        "polity_cli.roles.run.",
        "polity_cli.roles.failover.",
        "polity_cli.monitoring.http.",
        "http.",
        "bisect",
        "statistics",
        "urllib",
        "asyncio",
        "ssl",
    )
    for name in unwanted:
        assert find_spec(name.rstrip(".")), "a module that does not exist would check nothing"
    assert {name for name in done.stdout.splitlines()[-1].split() if name.startswith(unwanted)} == set()


def test_a_recall_is_refused_if_holder_or_term_do_not_match(nodes: DevCluster) -> None:
    term = ask(nodes["n1"], "elect", "guarded", code=0)["term"]
    for guard in (["--holder", "n2"], ["--term", str(term + 1)], ["--holder", "n1", "--term", str(term + 1)]):
        answer = ask(nodes["n3"], "recall", "guarded", *guard, code=3)
        assert (answer["outcome"], answer["previous_holder"], answer["term"]) == ("guard", "n1", term)
    out, _ = run(nodes["n3"], "recall", "guarded", "--holder", "n1", "--term", str(term), code=0)
    assert out == f"guarded is vacant (term {term + 1}); n1 held it\n"
    assert ask(nodes["n2"], "elect", "guarded", code=0)["term"] == term + 2


def test_recalling_a_role_that_was_never_held_reports_it_vacant(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "recall", "never held", code=4)
    assert (answer["outcome"], answer["term"]) == ("vacant", 0)


def test_a_holder_in_another_term_keeps_the_role_and_the_error_says_why(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "resigned", code=0)
    _, err = run(nodes["n1"], "resign", "resigned", "--term", "9", code=3)
    assert "n1 holds resigned in term 1, not in term 9, so it keeps the role\n  omit --term" in err
    assert run(nodes["n1"], "resign", "resigned", code=0) == (
        "resigned is vacant (term 2); n1 has resigned\n",
        "",
    )


def test_resign_called_by_the_watchdog_writes_nothing_to_stdout(nodes: DevCluster) -> None:
    ask(nodes["n2"], "elect", "released", code=0)
    output = run(nodes["n2"], "resign", "released", "--released", code=0)
    assert output == ("", "released is vacant (term 2); n2 has resigned\n")


def test_a_node_can_resign_only_its_own_role(nodes: DevCluster) -> None:
    n1, n2 = nodes["n1"], nodes["n2"]
    ask(n1, "elect", "own", code=0)
    other = ask(n2, "resign", "own", code=3)
    assert (other["outcome"], other["holder"]) == ("guard", "n1")
    assert other["error"] == "n1 holds own (term 1), so n2 cannot release it"
    done = ask(n1, "resign", "own", "--term", "1", code=0)
    assert (done["outcome"], done["term"]) == ("resigned", 2)
    ask(n1, "resign", "own", code=4)


def test_a_transfer_names_the_former_holder_unless_nothing_changes(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "moved", code=0)
    words = ("transfer", "moved", "--to", "n2")
    assert run(nodes["n3"], *words, code=0) == ("n2 holds moved (term 3); n1 held it\n", "")
    assert run(nodes["n3"], *words, code=0) == ("n2 already holds moved (term 3)\n", "")
    assert ask(nodes["n1"], "transfer", "moved", "--to", "n3", code=0)["previous_holder"] == "n2"


def test_a_transfer_leaves_a_vacant_role_vacant(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "transfer", "never held", "--to", "n2", code=4)
    assert (answer["outcome"], answer["holder"], answer["term"]) == ("vacant", None, 0)


@pytest.mark.parametrize(
    ("words", "name"), [(("--to", ""), "node name"), (("--to", "n2", "--holder", ""), "holder's name")]
)
def test_an_empty_name_is_refused_before_a_request_is_sent(words: tuple[str, ...], name: str) -> None:
    done = polity("transfer", "a", *words)
    assert (done.returncode, name in done.stderr) == (2, True), done


def test_who_prints_a_bare_name_for_scripts_and_labels_cached_answers(nodes: DevCluster) -> None:
    ask(nodes["n2"], "elect", "asked", code=0)
    assert run(nodes["n3"], "who", "-q", "asked", code=0) == ("n2\n", "")
    assert run(nodes["n3"], "who", "asked", code=0) == ("n2 holds asked (term 1)\n", "")
    assert ask(nodes["n3"], "who", "asked", code=0)["source"] == "quorum"
    cached = ask(nodes["n2"], "who", "asked", "--cached", code=0)
    assert (cached["holder"], cached["source"]) == ("n2", "ledger")
    out, err = run(nodes["n2"], "who", "-q", "asked", "--cached", code=0)
    assert out == "n2\n"
    assert "ledger" in err
    assert "ledger" in run(nodes["n2"], "who", "asked", "--cached", code=0)[0]


@pytest.mark.parametrize("flags", [[], ["--cached"]])
@pytest.mark.slow
def test_who_names_the_holders_address_and_tags_but_no_token(nodes, flags):
    with nodes["n2"].serf() as serf:
        serf.tags({"port": "5432", "other-direct": "7000:token:fingerprint", "dial-direct": "yes"})
        host = serf.members_filtered(name="n2")[0].addr
    ask(nodes["n2"], "elect", "reached", code=0)
    answer = ask(nodes["n2"], "who", "reached", *flags, code=0)
    assert answer["tags"] == {"polity": "voter", "port": "5432", "dial-direct": "yes"}
    assert answer["address"] == host
    assert run(nodes["n2"], "who", "reached", "--address", *flags, code=0)[0] == f"{host}\n"
    assert run(nodes["n2"], "who", "never held", "--address", *flags, code=4)[0] == ""


def test_who_has_no_address_for_a_holder_that_serf_does_not_know(nodes):
    ask(nodes["n1"], "elect", "reaped", code=0)
    with session_on(nodes["n1"]) as session:
        session.transfer("reaped", "gone", anew=True)
    assert ask(nodes["n1"], "who", "reaped", code=0)["address"] is None
    out, err = run(nodes["n1"], "who", "reaped", "--address", code=8)
    assert (out, "Serf does not know" in err) == ("", True)


def test_who_exits_with_4_and_an_empty_stdout_for_a_vacant_role(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "who", "never held", code=4)
    assert (answer["outcome"], answer["term"]) == ("vacant", 0)
    assert run(nodes["n1"], "who", "-q", "never held", code=4)[0] == ""


def test_roles_are_listed_with_holder_and_term(nodes: DevCluster) -> None:
    ask(nodes["n1"], "elect", "listed", code=0)
    ask(nodes["n1"], "elect", "emptied", code=0)
    ask(nodes["n1"], "recall", "emptied", code=0)
    for source, flags, status in (("quorum", [], "alive"), ("ledger", ["--cached"], None)):
        rows = {row["role"]: row for row in ask(nodes["n1"], "roles", *flags, code=0)["roles"]}
        answer = {"holder": "n1", "term": 1, "source": source, "holder_status": status}
        assert rows["listed"] == {"role": "listed", **answer}
        assert rows["emptied"]["holder"] is None
    out, _ = run(nodes["n3"], "roles", code=0)
    assert {"n1 holds listed (term 1)", "emptied is vacant (term 2)"} <= set(out.splitlines())


def test_a_job_on_the_leader_is_refused_aloud_and_its_hints_work(nodes):
    n1 = nodes["n1"]
    job = "run", "on-leader", "--slot-id", "1", "--conflict-exit-code", "0", "--", "echo", "ran"
    run(n1, "elect", "on-leader", code=0)
    out, err = run(n1, *job, code=2)
    assert (out, "n1 holds on-leader through an election" in err) == ("", True)
    is_leader, resign = err.split("`")[1::2]
    run(n1, *is_leader.split()[1:-2], code=0)
    run(n1, *resign.split()[1:], code=0)
    assert run(n1, *job, code=0)[0] == "ran\n"
