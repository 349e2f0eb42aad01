"""The gate at which the commands of a node wait for each other."""

from polity_cli.client import gate
from polity_cli.client.gate import _Gate


def test_commands_enter_one_by_one_in_the_order_of_their_ranks(tmp_path):
    inside, late, early = (_Gate(str(tmp_path / "gate")) for _ in range(3))
    assert inside.enter()
    late.line_up(2.0)
    early.line_up(1.0)
    assert not early.enter()
    inside.close()
    assert not late.enter()
    assert early.enter()
    early.close()
    assert late.enter()
    late.close()


def test_a_stopped_command_is_replaced_by_one_other(tmp_path, monkeypatch):
    now_s = 0.0
    monkeypatch.setattr(gate, "monotonic", lambda: now_s)
    stopped, *waiters = gates = [_Gate(str(tmp_path / "gate")) for _ in range(3)]
    assert stopped.enter()
    for rank_s, waiter in enumerate(waiters):
        waiter.line_up(rank_s)
    for now_s in (0.0, 4.0, 6.0):
        for waiter in waiters:
            waiter.replace_if_stalled()
        assert [waiter.enter() for waiter in waiters] == [now_s > 5, False]
    for each in gates:
        each.close()
