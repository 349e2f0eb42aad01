"""Commands on a holder whose ledger is damaged, while the other two voters are a quorum."""

import sqlite3
from contextlib import closing

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from tests.real.cluster.commands import (
    NO,
    OK,
    UNFIT,
    ask,
    bootstrapped,
    dump,
    ledger_files,
    ledger_of,
    start,
    wait_until_all_know,
)
from tests.support.clusters import started_cluster, wait_until_voting
from tests.support.forked_commands import run_on
from tests.support.releases import LATEST, exported, install
from tests.support.sessions import session_on

pytestmark = [pytest.mark.serf, pytest.mark.slow]

PAGE = 4096
OVERWRITES = {"header": (0, bytes(100)), "version": (60, b"\x7f"), "schema": (100, bytes(PAGE - 100))}
EDITS = {
    "a wrong type": "UPDATE register SET term = 'x'",
    "an altered voter list": "UPDATE page SET data = x'c1'",
    "no voter list": "DELETE FROM page",
}
READ_BY_ELECTIONS = [*OVERWRITES, *EDITS, "truncation", "self", "register", "page", "witness"]
KINDS = [*READ_BY_ELECTIONS, "seen", "lease", "past", "ended", "stranger"]


def kinds(*in_ci):
    return [pytest.param(kind, marks=() if kind in in_ci else pytest.mark.release) for kind in KINDS]


def damage(path, kind):
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        if kind in EDITS:
            db.execute(EDITS[kind])
            return
        tables = db.execute("SELECT name, rootpage FROM sqlite_master").fetchall()
    overwrites = OVERWRITES | {name: ((page - 1) * PAGE, bytes(PAGE)) for name, page in tables}
    with path.open("r+b") as file:
        if kind == "truncation":
            file.truncate(2 * PAGE)
        else:
            offset, data = overwrites[kind]
            file.seek(offset)
            file.write(data)


def stopped_holder(nodes):
    wait_until_voting(nodes.nodes)
    n1 = bootstrapped(nodes, "--min-votes", "2")["n1"]
    assert ask(n1, "elect", "report").code == OK
    wait_until_all_know(nodes, "report", 1)
    n1.kill_voter()
    dump(n1)  # closing the ledger moves its log into the file
    return n1


@pytest.fixture(scope="module")
def intact():
    with started_cluster(3, voters="agent") as nodes:
        yield nodes, ledger_of(stopped_holder(nodes)).read_bytes()


@pytest.fixture
def nodes(intact, kind):
    nodes, data = intact
    for file in ledger_files(nodes["n1"]):
        file.unlink()
    ledger_of(nodes["n1"]).write_bytes(data)
    damage(ledger_of(nodes["n1"]), kind)
    return nodes


@pytest.mark.parametrize("kind", KINDS)
def test_the_holder_wins_with_one_warning(nodes, kind):
    path = ledger_of(nodes["n1"])
    evidence = path.read_bytes()
    done = run_on(nodes["n1"], "elect", "report", "--quiet", "--take-over")
    assert done.returncode == OK, done
    if kind in READ_BY_ELECTIONS:
        assert done.stderr.count(f"polity: asking the other voters, because the ledger {path}") == 1, done
        assert path.read_bytes() == evidence


@pytest.mark.parametrize("kind", kinds("register", "lease"))
def test_reads_and_locks_work(nodes, kind):
    for words in ("who report", "log report", "roles", "status", "run lock -- echo n1"):
        done = run_on(nodes["n1"], *words.split())
        assert done.returncode == OK or words == "status", done
        assert ("report" if words == "status" else "n1") in done.stdout, done
    assert len(ask(nodes["n1"], "voters").data["voters"]) == 3


@pytest.mark.parametrize("kind", ["header", "register"])
def test_a_drain_is_respected_and_the_damage_is_reported(nodes):
    with session_on(nodes["n2"]) as session:
        session.elect(mark_of("n1"), as_node="n1")
        refused = ask(nodes["n1"], "elect", "another")
        session.recall(mark_of("n1"))
    assert (refused.code, "n1 is drained" in refused.stderr) == (NO, True), refused
    for words in ("who report --cached", "found", "dissolve --yes"):
        answer = ask(nodes["n1"], *words.split())
        assert (answer.code, "is damaged" in answer.stderr) == (UNFIT, True), answer


def test_the_holder_wins_through_an_agent_that_was_running_before_the_damage(cluster, tmp_path):
    nodes = cluster(3, voters="agent")
    install(nodes["n3"], exported(LATEST, tmp_path))
    n1 = stopped_holder(nodes)
    start(n1)
    damage(ledger_of(n1), "a wrong type")
    won = ask(n1, "elect", "report")
    assert (won.code, "is damaged" in won.stderr) == (OK, True), won
    assert ask(nodes["n2"], "elect", "report", "--take-over").code == NO
    assert "Traceback" not in n1.voter_log.read_text()
