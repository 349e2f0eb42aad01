"""Which configurations of uWSGI will fork. `tests/real/cluster/test_uwsgi.py` runs the real server."""

import os
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.system import uwsgi


def server(worker=1, master=1, numproc=4):
    return SimpleNamespace(
        has_threads=1,
        opt={},
        numproc=numproc,
        worker_id=lambda: worker,
        masterpid=lambda: os.getpid() if master == "self" else master,
    )


@pytest.mark.parametrize(
    ("module", "forks"),
    [
        pytest.param(None, False, id="no uWSGI"),
        pytest.param(Mock(), False, id="a mock in the user's tests"),
        pytest.param(server(), False, id="a worker"),
        pytest.param(server(worker=0, master="self"), True, id="a master"),
        pytest.param(server(worker=0), False, id="a mule or a spooler"),
        pytest.param(server(worker=0, master=0), True, id="loading without a master"),
        pytest.param(server(worker=0, master=0, numproc=1), False, id="loading the only process"),
    ],
)
def test_forks_are_read_from_the_servers_module(monkeypatch, module, forks):
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    assert uwsgi.will_fork() == forks
