"""Records, messages and ledgers that have entered a voter list."""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.rollback import serial_entry
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from tests.support.ledgers import (
    NODE,
    ballot,
)

POLITY = b"polity-1"
ATTEMPT = b"attempt1"


def record(*, cluster_id=POLITY, epoch=1, size=12, me=None):
    """Encode a record of `size` voters with long names, with the voter `me` among them."""
    ids = [i.to_bytes(8, "big") for i in range(size)]
    if me is not None:
        ids[0] = me
    voters = tuple(Enrolled(voter, f"node-{voter.hex()}".ljust(128, "x")) for voter in sorted(ids))
    return voter_list_codec.encode_record(VoterList(cluster_id, epoch, (VoterSet(voters, SimpleMajority),)))


def offers(data, *, chosen=False):
    pages = voter_list_codec.pages(data)
    digest = voter_list_codec.digest(data)
    return [m.Offer(ATTEMPT, digest, at, len(pages), page, chosen) for at, page in enumerate(pages)]


def ask(ledger, message):
    """Send an encoded message and decode the reply."""
    data = handler.answer(ledger, codec.encode(message))
    assert data is not None
    return codec.decode_reply(data)


def offer_all(ledger, messages):
    reply = None
    for message in messages:
        reply = ask(ledger, message)
    assert isinstance(reply, m.Holding)
    return reply


def bootstrap_cluster(ledger):
    """Make the ledger enter the first voter list, and return its encoded record."""
    data = record(me=ledger.me().voter)
    assert offer_all(ledger, offers(data, chosen=True)).epoch == 1
    return data


class Untouchable:
    """A ledger that must not be used."""

    def __getattr__(self, name):
        raise AssertionError(f"the ledger was used: {name}")


def accept(ledger, number, tenure, reason="", role="leader"):
    ask(ledger, m.Accept(ATTEMPT, POLITY, 1, role, ballot(number), tenure, reason))


def history_of(ledger, role="leader"):
    """Return the history of a role in each reply, until there is no more."""
    pages = []
    before, more = MAX_TERM, True
    while more:
        data = handler.answer(ledger, codec.encode(m.ListTenures(ATTEMPT, POLITY, 1, role, before)))
        assert data is not None
        assert len(data) <= codec.RESPONSE_BYTES
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.TenureList)
        pages.append([seen._replace(at=0) for seen in reply.seen])
        more = reply.more
        before = reply.seen[-1].term if reply.seen else 0
    return pages


def renew(node, term, lasts_s, role="job"):
    return m.Renew(ATTEMPT, POLITY, 1, role, node, term, lasts_s)


BIG_RECORD = voter_list_codec.encode_record(
    VoterList(
        POLITY,
        1,
        (VoterSet(tuple(Enrolled(i.to_bytes(8, "big"), f"{i:0128d}") for i in range(12)), SimpleMajority),),
    )
)
PAGES = voter_list_codec.pages(BIG_RECORD)
DIGEST = voter_list_codec.digest(BIG_RECORD)


VACANCY = Tenure(2, None, b"claim--1")
FILLED = VACANCY.filled_by("node-2", b"claim--2")


def serial_entries(ledger, *serials, node=NODE):
    return b"".join(serial_entry((node, ledger.me().voter), serial) for serial in serials)
