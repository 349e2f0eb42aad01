"""Handles the messages that send a voter list to a voter, or fetch one from it."""

from polity_cli.core.consensus import acceptor, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter.ledger import Ledger, Transaction
from polity_cli.core.wire import codec, voter_list_codec, voter_list_delta


def handle(ledger: Ledger, message: m.Offer | m.Delta | m.Fetch) -> m.Reply:
    """Handle a message about records. The state that the reply reports is durable when this returns."""
    match message:
        case m.Offer():
            if not message.page < message.pages <= codec.MAX_PAGES or not message.digest:
                raise codec.Garbled("an impossible page of a voter list")
            return _save(ledger, message, {message.page: message.data}, message.pages)
        case m.Delta():
            if not message.digest:
                raise codec.Garbled("a delta without the digest of its result")
            # Without the base record, the voter replies that it lacks the new record. The sender then offers
            # the new record page by page.
            base = ledger.record(message.base)
            record = b"" if base is None else voter_list_delta.apply(base, message.data)
            matches_digest = voter_list_codec.digest(record) == message.digest
            pages = voter_list_codec.pages(record) if matches_digest else []
            return _save(ledger, message, dict(enumerate(pages)), len(pages))
        case m.Fetch():
            return _fetch_page(ledger, message)


def acceptable(ledger: Ledger, transaction: Transaction, message: m.Accept) -> frozenset[bytes]:
    """Return the digests of the complete records that this voter may accept as its next voter list.

    Before the bootstrap, the voter may accept any complete record.
    """
    if transaction.me.polity == m.NO_POLITY:
        return transaction.held
    raised = horizon.unpacked(message.tenure.after)
    # Check even a horizon that the voter has already: it may have been stored unchecked.
    if raised != ZERO and ledger.has_promised(raised):
        return frozenset()  # the proposer has to list the roles again
    entered = ledger.record(transaction.me.digest)
    current = voter_list_codec.decode_record(entered) if entered is not None else None
    return frozenset(
        digest
        for digest in transaction.held
        if current is not None
        and digest.hex() == message.tenure.holder
        and (record := ledger.record(digest)) is not None
        and current.is_followed_by(voter_list_codec.decode_record(record))
    )


def _save(ledger: Ledger, message: m.Offer | m.Delta, pages: dict[int, bytes], count: int) -> m.Reply:
    """Save some of the `count` pages of a record, and enter the record if it is complete and chosen."""
    with ledger.transaction(VOTER_LIST) as transaction:
        is_new = message.digest not in transaction.held
        is_complete = not is_new
        for page, data in pages.items():
            is_complete = is_complete or transaction.save_page(message.digest, page, count, data)
        needs_decoding = is_new or (message.chosen and message.digest != transaction.me.digest)
        record = ledger.record(message.digest) if is_complete and needs_decoding else None
        if record is not None:
            # A voter must not hold a record that it cannot decode: it would accept the record and never enter
            # it. So an error here rolls back the transaction, and with it the last page.
            voter_list = voter_list_codec.decode_record(record)
            me = transaction.me
            if message.chosen and acceptor.may_enter(me, transaction.register, voter_list):
                transaction.enter(
                    me._replace(polity=voter_list.polity, epoch=voter_list.epoch, digest=message.digest)
                )
    me = transaction.me
    return m.Holding(message.attempt, me.voter, me.polity, me.epoch, me.digest, is_complete, me.serial)


def _fetch_page(ledger: Ledger, fetch: m.Fetch) -> m.Reply:
    me = ledger.me()
    digest = fetch.digest or me.digest
    pages = voter_list_codec.pages(ledger.record(digest) or b"")
    data = pages[fetch.page] if fetch.page < len(pages) else b""
    count = len(pages) if data else 0
    return m.Page(fetch.attempt, me.voter, me.polity, me.epoch, digest, fetch.page, count, data, me.serial)
