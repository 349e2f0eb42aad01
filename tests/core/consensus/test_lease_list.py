"""Lists of running leases cover all leases, and fit into their messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import lease_list
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.places import Place, is_place
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.wire import codec
from tests.core.wire.samples import EPOCH, ID
from tests.support import strategies as some

PLACE = Place("n1", 0, 2, 0).name("web")
roles = st.one_of(some.roles, st.sampled_from(("web", VOTER_LIST, PLACE)))
lists = st.lists(st.builds(lambda it, role: it._replace(role=role), some.running_leases, roles), max_size=20)


@pytest.mark.slow
@given(lists)
def test_a_list_that_fits_into_a_message_of_serf_covers_every_lease(leases):
    leases = [it._replace(term=0) if it.role == VOTER_LIST else it for it in leases]
    sent = lease_list.fitting(lease_list.latest(leases), codec.RESPONSE_BYTES)
    codec.encode(m.LeaseList(ID, ID, ID, EPOCH, sent, m.MAX_SERIAL))
    by_role = {it.role: (it.term, it.left_ms) for it in sent}
    for lease in leases:
        is_superseded = any(it.role == lease.role and it.term > lease.term for it in leases)
        is_named = by_role.get(lease.role, (0, 0)) >= (lease.term, lease.left_ms)
        is_bounded = by_role.get(VOTER_LIST, (0, 0))[1] >= lease.left_ms
        assert is_named or is_bounded or is_superseded or is_place(lease.role)


@pytest.mark.slow
@given(lists, st.sampled_from((0, codec.QUERY_BYTES)))
def test_pages_fit_into_a_query_of_serf_and_name_every_long_lease(leases, message_bytes):
    leases = lease_list.latest(it._replace(term=0) if it.role == VOTER_LIST else it for it in leases)
    sent, is_last = [], False
    while not is_last:
        page, is_last = lease_list.next_page(leases, sent, message_bytes)
        codec.encode(m.RenewMany(ID, ID, EPOCH, page), most=codec.QUERY_BYTES)
        assert is_last or not lease_list.shared_s(page)
        sent += page
    shared_s = lease_list.shared_s(sent)
    assert shared_s <= max(lease_list.SHORT_S, lease_list.shared_s(leases))
    assert all(it in sent or it.left_ms <= 1000 * shared_s or is_place(it.role) for it in leases)


def test_queue_entries_neither_displace_leases_nor_delay_failover():
    lease = m.RunningLease("web", "n1", 1, 3000)
    places = [m.RunningLease(f"{PLACE}{number}", "n1", 2, 30_000) for number in range(30)]
    sent = lease_list.fitting([*places, lease], codec.RESPONSE_BYTES)
    assert [it for it in sent if it not in places] == [lease]
