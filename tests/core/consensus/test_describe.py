"""The descriptions of messages in one line."""

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.describe import describe
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST, Tenure
from tests.proofs.simulator.voter_lists import voter_id

A, V, P = b"attempt!", voter_id(1), b"polity-1"
BALLOT = Ballot(3, bytes.fromhex("abcdef0011223344"))
HELD = Tenure(1, "n1", b"claim...")
DIGEST = bytes.fromhex("0123456789abcdef" * 2)

LINES: list[tuple[m.Message | m.Reply, str]] = [
    (m.Read(A, P, 1, "leader"), "read(leader)"),
    (m.Prepare(A, P, 1, "leader", BALLOT), "prepare(leader, 3.abcdef)"),
    (m.Prepare(A, m.NO_POLITY, 0, VOTER_LIST, BALLOT), "prepare(the voter list, 3.abcdef)"),
    (m.Accept(A, P, 1, "leader", BALLOT, HELD), "accept(leader, 3.abcdef, term 1 n1)"),
    (
        m.Stand(A, P, 1, "leader", ZERO, VACANT, HELD, BALLOT),
        "stand(leader, on 0, term 1 n1, 3.abcdef)",
    ),
    (m.PrepareMany(A, P, 2, BALLOT, ("a", "b")), "prepare(a, b, 3.abcdef)"),
    (
        m.AcceptMany(A, P, 2, BALLOT, (("a", HELD), ("b", VACANT))),
        "accept(a: term 1 n1, b: term 0 vacant, 3.abcdef)",
    ),
    (m.Announce(P, 1, "leader", BALLOT.fast, HELD), "announce(leader, 3.abcdef/fast, term 1 n1)"),
    (m.Offer(A, DIGEST, 0, 2, b"", False), "offer(012345, page 1 of 2)"),
    (m.Offer(A, DIGEST, 1, 2, b"", True), "offer(012345, page 2 of 2, chosen)"),
    (m.Delta(A, b"\xba" * 16, DIGEST, b"", False), "delta(012345 from bababa)"),
    (m.Delta(A, b"\xba" * 16, DIGEST, b"", True), "delta(012345 from bababa, chosen)"),
    (m.Fetch(A, DIGEST, 2), "fetch(012345, page 3)"),
    (m.Fetch(A, b"", 0), "fetch(entered, page 1)"),
    (m.ListRoles(A, P, 1, "back\nup"), "list-roles(after 'back\\nup')"),
    (
        m.State(A, V, P, 1, BALLOT, ZERO, VACANT, ZERO, VACANT),
        "promised 3.abcdef, accepted term 0 vacant at 0",
    ),
    (
        m.State(A, V, P, 1, BALLOT, BALLOT, HELD, BALLOT, HELD),
        "promised 3.abcdef, accepted term 1 n1 at 3.abcdef, knows term 1 n1 at 3.abcdef",
    ),
    (m.Page(A, V, P, 1, DIGEST, 0, 2, b"x"), "page 1 of 2 of 012345"),
    (m.Page(A, V, m.NO_POLITY, 0, b"", 0, 0, b""), "holds no record"),
    (m.Holding(A, V, P, 1, DIGEST, True), "epoch 1, holds the record"),
    (m.Holding(A, V, m.NO_POLITY, 0, b"", False), "epoch 0, lacks pages of the record"),
    (m.RoleList(A, V, P, 1, ("a", "b"), False), "knows 2 roles"),
    (m.ListRegisters(A, P, 1, "b"), "list-registers(after 'b')"),
    (m.RegisterList(A, V, P, 1, (("a", m.Register()),), False), "shows 1 registers"),
    (m.ListBallots(A, P, 1, "b"), "list-ballots(after 'b')"),
    (m.BallotList(A, V, P, 1, (m.RoleBallots("a", BALLOT, ZERO),), False), "shows the ballots of 1 roles"),
    (m.ListTenures(A, P, 1, "backup", 7), "list-tenures(backup, before term 7)"),
    (m.TenureList(A, V, P, 1, (), False), "has seen 0 tenures"),
    (m.AskQueue(A, A, "backup"), "ask-queue(backup)"),
    (m.Queue(A, A, A, 1, RoleQueue(places=(Place("n2", 0, 2, 0),))), "queue(n2)"),
    (m.AskExcerpt(A, A, "web", Place("n2", 0, 2, 0)), "ask-queue(web)"),
    (m.Excerpt(A, A, A, 1, RoleQueue(places=(Place("n3", 0, 2, 0),)), 9), "queue(n3)"),
    (m.AskEnd(A, "n3", "backup"), "ask-end(backup, of n3)"),
    (m.RunEnd(A, V, P, 1, 7), "its last run ended in term 7"),
    (m.RunEnd(A, V, P, 1, 0), "knows of no run that ended"),
    (m.Renew(A, P, 1, "backup", "n3", 7, 41), "renew(backup, n3 in term 7, for 41 s)"),
    (m.ListLeases(A, P, 2), "list-leases"),
    (m.Beat(A, P, 1, (m.RunningLease("web", "n1", 3, 2000),)), "beat(web in term 3)"),
    (m.BeatReply(A, V, P, 1, b"\1\0"), "keeps 1 of 2 leases"),
    (m.LeaseList(A, V, P, 2, ()), "shows 0 leases"),
    (m.RenewMany(A, P, 2, (m.RunningLease("web", "n3", 7, 2500),)), "renew('web' for 2500 ms)"),
    (m.AskLease(A, P, 1, "backup"), "ask-lease(backup)"),
    (m.Lease(A, V, P, 1, "n3", 7, 9, 20), "n3 has a lease in term 7 for 9 s"),
    (m.Lease(A, V, P, 1, None, 0, 0, 0), "knows of no lease"),
    *[
        (m.Refusal(A, V, P, 1, DIGEST, reason), f"refuses: {words}")
        for reason, words in sorted(m.REASONS.items())
    ],
    (m.Refusal(A, V, P, 1, DIGEST, 200), "refuses: for a reason unknown here"),
]


@pytest.mark.parametrize(("message", "line"), LINES, ids=[line for _, line in LINES])
def test_a_message_has_a_description_of_one_line(message: m.Message | m.Reply, line: str) -> None:
    assert describe(message) == line
    assert "\n" not in line


def test_every_kind_of_message_has_a_description() -> None:
    kinds = (*m.Query.__args__, m.Announce, m.Beat, *m.Reply.__args__)
    assert {type(message) for message, _ in LINES} == set(kinds)
