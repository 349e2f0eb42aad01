"""`polity voters rescue`: the new cluster, the kept files, refused rescues, and returning voters."""

import json
import os
from contextlib import closing
from multiprocessing.connection import Connection
from pathlib import Path

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import OTHER_POLITY, Register
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet
from polity_cli.core.membership import rescue
from polity_cli.core.operations.reconfigure import change_voter_list
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import BadInput, LedgerError, TwoPolities, Unfit
from polity_cli.system.clock import Deadline
from tests.core.membership.five_voters import ROLES, Five, rows
from tests.core.membership.five_voters import five as five
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import POLITY
from tests.support.ledgers import Child


def test_a_rescued_voter_decides_alone_in_higher_terms_and_adds_other_voters(five: Five) -> None:
    five.kill("n2", "n3", "n4", "n5")
    assert five.do(Purpose.QUERY, ROLES[0]).verdict is Verdict.NO_QUORUM
    done = rescue.carry_out(five.path, "n1", also=["missing here"])
    alone = done.after.voter_list
    reported = {
        role: five.do(Purpose.QUERY, role, voter_list=alone).tenure
        for role in (*ROLES, "missing here", "new")
    }
    assert {role: (tenure.term, tenure.holder) for role, tenure in reported.items() if tenure} == {
        ROLES[0]: (1_000_001, "n3"),
        ROLES[1]: (1_000_002, None),
        ROLES[2]: (1_000_001, "n4"),
        ROLES[3]: (1_000_000, None),
        "missing here": (1_000_000, None),
        "new": (0, None),
    }
    assert five.do(Purpose.ELECT, ROLES[0], voter_list=alone).verdict is Verdict.LOST
    assert five.do(Purpose.ELECT, ROLES[1], voter_list=alone).verdict is Verdict.WON

    for name in ("n2", "n3"):
        five.add(name, MemoryLedger(name.encode() * 4))
    five.down -= {"n2", "n3"}
    five.status.clear()
    newcomers = [Enrolled(name.encode() * 4, name) for name in ("n2", "n3")]
    wanted = VoterSet(tuple(sorted([*alone.voters, *newcomers])), alone.current.rule)
    changed = change_voter_list(five.broadcaster(), alone, wanted, node="n1", deadline=Deadline(30))
    assert changed.verdict is ReconfigurationVerdict.CHANGED, changed
    assert set(changed.carried) >= {*ROLES, "missing here"}
    three = changed.voter_list
    assert (three.epoch, three.current.n, three.current.q) == (3, 3, 2)
    five.kill("n1")
    held = five.do(Purpose.QUERY, ROLES[1], voter_list=three)
    assert held.tenure is not None
    assert (held.tenure.term, held.tenure.holder) == (1_000_003, "n1")


def test_both_sides_refuse_each_other_if_old_voters_come_back(five: Five) -> None:
    done = rescue.carry_out(five.path, "n1")
    alone = done.after.voter_list
    head = (b"attempt1", POLITY, 1, ROLES[0])
    for question in (m.Read(*head), m.Prepare(*head, Ballot(99, b"proposer"))):
        five.network.ask(question, again=False)
    refusals = []
    while heard := five.network.listen(1.0):
        if heard.node == "n1":
            refusals.append(heard.reply)
    assert [(r.reason, r.polity) for r in refusals if isinstance(r, m.Refusal)] == [
        (OTHER_POLITY, alone.polity),
        (OTHER_POLITY, alone.polity),
    ]
    five.kill("n4", "n5")
    five.down.add("n3")
    with pytest.raises(TwoPolities) as caught:
        five.do(Purpose.ELECT, ROLES[0], "n2")
    assert {POLITY.hex(), alone.polity.hex()} <= set(str(caught.value).replace(",", "").split())
    # The rescued voter ignores the next record of the old polity.
    five.enter(five.old.joint_with(five.old.current), "n2")
    data = voter_list_codec.encode_record(five.old.joint_with(five.old.current))
    page = m.Offer(
        b"attempt2",
        voter_list_codec.digest(data),
        0,
        len(voter_list_codec.pages(data)),
        voter_list_codec.pages(data)[0],
        True,
    )
    five.network.ask(page, again=False)
    assert five.ledger("n1").me()._replace(serial=0) == done.after.me._replace(serial=0)


def test_a_non_voter_cannot_be_rescued(five: Five) -> None:
    others = [e for e in five.old.voters if e.node != "n1"]
    without = five.old._replace(epoch=3, voter_sets=(VoterSet(tuple(sorted(others)), five.old.current.rule),))
    five.enter(without, "n1")
    before = rows(five.path)
    with pytest.raises(Unfit, match="n1 is not one of the voters"):
        rescue.carry_out(five.path, "n1")
    assert rows(five.path) == before


def test_if_a_lost_majority_comes_back_its_terms_are_lower_than_the_rescued_ones(
    five: Five,
) -> None:
    five.kill("n2", "n3", "n4", "n5")
    alone = rescue.carry_out(five.path, "n1").after.voter_list
    assert five.do(Purpose.RECALL, ROLES[1], voter_list=alone).verdict is Verdict.VACANT
    ours = five.do(Purpose.ELECT, ROLES[1], voter_list=alone).tenure
    # The lost voters are a quorum of the old polity, in another part of the network.
    five.down = {"n1"}
    five.status = {"n1": "failed"}
    assert five.do(Purpose.RECALL, ROLES[1], "n2").verdict is Verdict.RECALLED
    theirs = five.do(Purpose.ELECT, ROLES[1], "n4").tenure
    assert ours is not None
    assert theirs is not None
    assert (ours.holder, theirs.holder) == ("n1", "n4"), "two holders cannot be prevented"
    assert ours.term > theirs.term, "storage that has seen the higher term refuses the lower one"


def test_restoring_the_kept_ledger_undoes_a_rescue(five: Five) -> None:
    done = rescue.carry_out(five.path, "n1")
    five.ledger("n1").close()
    os.replace(done.kept, five.path)
    again = Ledger.open_existing(five.path, "n1")
    assert again is not None
    five.add("n1", again)
    five.kill("n4", "n5")
    lost = five.do(Purpose.ELECT, ROLES[0], "n2")
    assert (lost.verdict, lost.population) == (Verdict.LOST, 5)
    assert rescue.reports_on(five.path, again.me().polity) == []


def test_the_old_ledger_and_a_report_of_the_rescue_are_kept(five: Five) -> None:
    before, me = rows(five.path), five.ledger("n1").me()
    done = rescue.carry_out(five.path, "n1", also=["missing here"])
    assert rows(done.kept) == before
    assert rows(five.path) != before
    assert sorted(path.name for path in five.state.iterdir() if not path.name.endswith(("-wal", "-shm"))) == [
        "polity@n1.ledger",
        Path(done.kept).name,
        Path(done.record).name,
    ]
    kept = Ledger.open_existing(done.kept, "n1")
    assert kept is not None
    with closing(kept):
        assert kept.me() == me
        assert kept.check() == []
    new = five.ledger("n1").me()
    assert new.voter != me.voter
    assert five.ledger("n1").record(me.digest) is None
    report = json.loads(Path(done.record).read_text())
    assert (report["old_polity"], report["old_voter"]) == (me.polity.hex(), me.voter.hex())
    assert (report["polity"], report["voter"], report["epoch"]) == (new.polity.hex(), new.voter.hex(), 1)
    assert [row["node"] for row in report["old_voters"]] == ["n1", "n2", "n3", "n4", "n5"]
    assert all(report[key] for key in ("when", "user", "host", "what", "kept"))
    assert {row["role"]: (row["old_term"], row["term"], row["known"]) for row in report["roles"]} == {
        ROLES[0]: (1, 1_000_001, "confirmed"),
        ROLES[1]: (2, 1_000_002, "confirmed"),
        ROLES[2]: (1, 1_000_001, "accepted"),
        ROLES[3]: (0, 1_000_000, "promised"),
        "missing here": (0, 1_000_000, "promised"),
    }
    assert [path for path, _ in rescue.reports_on(five.path, new.polity)] == [done.record]
    assert rescue.reports_on(five.path, me.polity) == []
    Path(done.record).write_text("")
    assert rescue.reports_on(five.path, new.polity) == [(done.record, {})]


def test_a_rescue_that_cannot_write_its_report_changes_nothing(
    five: Five, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = rows(five.path)

    def full(path: str, report: object) -> None:
        raise Unfit(f"no space for {path}", hint="free some")

    monkeypatch.setattr(rescue, "_write", full)
    with pytest.raises(Unfit, match="no space"):
        rescue.carry_out(five.path, "n1")
    assert rows(five.path) == before
    assert not [path for path in five.state.iterdir() if "rescue" in path.name]


def test_a_rescue_that_is_killed_changes_nothing(tmp_path: Path) -> None:
    cluster = Five(tmp_path)
    cluster.history()
    cluster.ledger("n1").close()
    before = rows(cluster.path)

    def work(pipe: Connection) -> None:
        def halt(path: str, report: object) -> None:
            pipe.send("all is written")
            pipe.recv()

        rescue._write = halt
        rescue.carry_out(cluster.path, "n1")

    with Child(work) as child:
        assert child.receive() == "all is written"
        child.kill()
    assert rows(cluster.path) == before
    assert rescue.show(cluster.path, "n1").voter_list == cluster.old
    rescue.carry_out(cluster.path, "n1")
    assert rows(cluster.path) != before


def test_missing_empty_and_foreign_ledgers_are_refused(tmp_path: Path) -> None:
    path = ledger_path(str(tmp_path), "polity", "n1")
    with pytest.raises(Unfit, match="n1 has no ledger"):
        rescue.carry_out(path, "n1")
    made = Ledger.open(path, "n1")
    made.close()
    with pytest.raises(Unfit, match="does not belong to a cluster"):
        rescue.carry_out(path, "n1")
    with pytest.raises(LedgerError, match="belongs to the node 'n1'"):
        rescue.carry_out(path, "n2")


def test_the_only_voter_needs_no_rescue(five: Five) -> None:
    rescue.carry_out(five.path, "n1")
    before = rows(five.path)
    with pytest.raises(Unfit, match="already the only voter"):
        rescue.carry_out(five.path, "n1")
    assert rows(five.path) == before


def test_additional_roles_must_have_valid_names_and_do_not_replace_known_ones(five: Five) -> None:
    with pytest.raises(BadInput):
        rescue.carry_out(five.path, "n1", also=["a\nb"])
    with five.ledger("n1").transaction("cafe\u0301") as turn:  # as an earlier version has stored it
        turn.save(Register(Ballot(9, b"proposer")))
    done = rescue.carry_out(five.path, "n1", also=[ROLES[0], "caf\u00e9", "nai\u0308ve"])
    holders = {row.role: row.holder for row in done.after.roles}
    assert holders[ROLES[0]] == "n3"
    assert holders.keys() - ROLES == {"cafe\u0301", "na\u00efve"}


def test_with_several_ledgers_the_node_must_be_named(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="no ledger for the namespace polity"):
        rescue.find_ledger(str(tmp_path / "none"), "polity", None)
    long = "n" * 100 + "é" * 14
    for namespace, node in (("polity", long), ("polity-2", "n1")):
        made = Ledger.open(ledger_path(str(tmp_path), namespace, node), node)
        made.close()
    assert rescue.find_ledger(str(tmp_path), "polity", None) == (
        long,
        ledger_path(str(tmp_path), "polity", long),
    )
    made = Ledger.open(ledger_path(str(tmp_path), "polity", "n2"), "n2")
    made.close()
    with pytest.raises(BadInput, match="several nodes") as caught:
        rescue.find_ledger(str(tmp_path), "polity", None)
    assert "--node" in caught.value.hint
    assert rescue.find_ledger(str(tmp_path), "polity", "n2")[0] == "n2"
