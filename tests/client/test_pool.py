"""Sessions are used again for some seconds."""

import pytest

from polity_cli.client import pool as module
from polity_cli.client.pool import KEPT_S, SessionPool


class Session:
    """Notes what happens to it. `voters` is only there to get `should_stop`."""

    def __init__(self):
        self.voters = self
        self.remembered = 0
        self.is_open = True
        self.rolled_back = ()

    def save_serials(self, *, in_background=False):
        self.remembered += 1

    def close(self):
        self.is_open = False


@pytest.fixture
def clock(monkeypatch):
    now = [100.0]
    monkeypatch.setattr(module, "monotonic", lambda: now[0])
    return now


@pytest.fixture
def pool(clock):
    return SessionPool(Session)


def use(pool, should_stop=lambda: False):
    with pool.lend(should_stop) as session:
        assert session.is_open
        assert session.should_stop is should_stop
    return session


def test_a_session_is_used_again_until_it_is_old(pool, clock):
    first = use(pool)
    assert first.remembered == 1
    clock[0] += KEPT_S / 2
    assert use(pool, lambda: True) is first
    assert first.remembered == 1, "that would take as long as the operation"
    clock[0] += KEPT_S / 2
    second = use(pool)
    assert second is not first
    assert (first.is_open, first.remembered + second.remembered) == (False, 2)


def test_operations_at_the_same_time_have_sessions_of_their_own(pool):
    with pool.lend(bool) as first, pool.lend(bool) as second:
        assert first is not second
    assert {use(pool), use(pool)} <= {first, second}


def test_a_session_is_closed_after_an_error(pool):
    with pytest.raises(KeyError), pool.lend(bool) as session:
        raise KeyError
    assert not session.is_open
    assert session.remembered == 1
    assert use(pool) is not session


def test_a_closed_pool_keeps_no_session(pool):
    first = use(pool)
    pool.close()
    assert (first.is_open, first.remembered) == (False, 2)
    assert not use(pool).is_open


def test_few_sessions_stay_after_many_operations_at_once(pool):
    lent = [pool.lend(bool) for _ in range(10)]
    sessions = [each.__enter__() for each in lent]
    for each in lent:
        each.__exit__(None, None, None)
    assert 1 <= sum(session.is_open for session in sessions) <= 4


def test_busy_threads_share_their_sessions(pool):
    lent = [pool.lend(bool) for _ in range(20)]
    sessions = {each.__enter__() for each in lent}
    for each in lent[:10]:
        each.__exit__(None, None, None)
    again = [pool.lend(bool) for _ in range(10)]
    assert {each.__enter__() for each in again} <= sessions


def test_a_session_that_was_in_use_during_a_reconnection_is_not_lent_again(pool, clock):
    with pool.lend(bool) as stale:
        clock[0] += 1
        pool.clear()
    assert use(pool) is not stale


def test_a_rollback_is_saved_at_once_and_other_serial_numbers_once_a_second(pool):
    lent = [pool.lend(bool) for _ in range(3)]
    sessions = [each.__enter__() for each in lent]
    sessions[2].rolled_back = ("n2",)
    for each in lent:
        each.__exit__(None, None, None)
    assert [session.remembered for session in sessions] == [1, 0, 1]
