"""The pages of records in a ledger: in any order, of any size, and after wrong ones."""

import random

import pytest

from polity_cli.core.consensus.tenure import VOTER_LIST
from tests.core.voter.voters import (
    BIG_RECORD,
    DIGEST,
    PAGES,
    offer_all,
    offers,
    record,
)


def test_after_a_wrong_page_the_right_pages_can_follow(ledger):
    messages = offers(record(), chosen=True)
    for wrong in (
        messages[1]._replace(data=b"wrong"),
        messages[1]._replace(data=b""),
        messages[1]._replace(data=messages[2].data),
    ):
        holding = offer_all(ledger, [messages[0], wrong, *messages[2:]])
        assert (holding.complete, holding.epoch) == (False, 0)
        assert ledger.record(messages[0].digest) is None
    holding = offer_all(ledger, messages)
    assert (holding.complete, holding.epoch) == (True, 1)


def test_after_a_wrong_number_of_pages_the_right_pages_can_follow(ledger):
    messages = offers(record())
    for count in (len(messages) - 1, len(messages) + 1):
        holding = offer_all(ledger, [offer._replace(pages=count) for offer in messages if offer.page < count])
        assert not holding.complete
    assert offer_all(ledger, messages).complete


def test_interleaved_pages_of_two_voter_lists_are_reassembled(ledger):
    one, two = offers(record(epoch=1)), offers(record(epoch=3))
    for pair in zip(one[:-1], two[:-1], strict=True):
        assert not offer_all(ledger, list(pair)).complete
    assert offer_all(ledger, one[-1:]).complete
    assert ledger.record(two[0].digest) is None
    assert offer_all(ledger, two[-1:]).complete


def test_pages_of_a_voter_list_may_be_saved_in_any_order_and_twice(ledger):
    order = [*range(len(PAGES)), 0, 1]
    random.Random(7).shuffle(order)
    missing = set(range(len(PAGES)))
    for page in order:
        with ledger.transaction(VOTER_LIST) as transaction:
            missing.discard(page)
            assert transaction.save_page(DIGEST, page, len(PAGES), PAGES[page]) == (not missing)
            assert (DIGEST in transaction.held) == (not missing)
    assert ledger.record(DIGEST) == BIG_RECORD
    with ledger.transaction(VOTER_LIST) as transaction:
        assert transaction.held == {DIGEST}
    with ledger.transaction("leader") as transaction:
        assert transaction.held == frozenset()


@pytest.mark.parametrize("size", [400, 700])
def test_pages_of_another_size_replace_the_earlier_ones(ledger, size):
    """Another version of the program may split the same record into other pages."""
    other = [BIG_RECORD[at : at + size] for at in range(0, len(BIG_RECORD), size)]
    assert len(other) != len(PAGES)
    with ledger.transaction(VOTER_LIST) as transaction:
        for page, data in enumerate(PAGES[:-1]):
            assert not transaction.save_page(DIGEST, page, len(PAGES), data)
        for page, data in enumerate(other):
            assert transaction.save_page(DIGEST, page, len(other), data) == (page == len(other) - 1)
    assert ledger.record(DIGEST) == BIG_RECORD


def test_a_voter_list_can_be_read_in_the_transaction_that_completes_it(ledger):
    with ledger.transaction(VOTER_LIST) as transaction:
        for page, data in enumerate(PAGES):
            transaction.save_page(DIGEST, page, len(PAGES), data)
        assert ledger.record(DIGEST) == BIG_RECORD
