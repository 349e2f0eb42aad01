"""Nothing moves or stops a pinned role, and each command says so before it changes anything."""

from contextlib import closing

import pytest

from polity_cli import Pinned, Polity
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.roles.run import pins
from polity_cli.system.clock import Deadline
from tests.real.cluster.maintenance import configured, told
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow


def test_each_command_reports_the_pin_and_changes_nothing(cluster, tmp_path):
    n1, _, _ = configured(cluster, tmp_path).nodes
    assert [told(n1, "elect", seat)[0] for seat in ("db", "db#2")] == [0, 0]
    name = lock_of("db#2")
    with session_on(n1) as session:
        with session.changing_work_locks():
            lock = session.elect(name).tenure
        lock = pins.pin(session, name, lock, "new switch", Deadline(30)).tenure
        before = session.holders()
        for line in (
            "drain",
            "drain --force",
            "pause db --force",
            "transfer db#2 --to n2 --force",
            "recall db#2",
            "resign db#2",
            "forget db#2",
        ):
            code, answer = told(n1, *line.split())
            assert code == 3, line
            assert "db#2 is pinned to n1 (new switch)" in str(answer)
            assert "`polity unpin db`" in answer["hint"]
        with closing(Polity(rpc_addr=n1.rpc_addr, state_dir=n1.state_dir)) as polity:
            for election in (polity.run_transfer("db#2", "n2"), polity.run_recall_election("db#2")):
                with pytest.raises(Pinned):
                    election.result()
        assert session.holders() == before
        pins.unpin(session, name, lock, Deadline(30))
    assert told(n1, "recall", "db#2")[0] == 0
