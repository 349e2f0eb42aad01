"""Which configurations of uWSGI pause threads. `tests/real/cluster/test_uwsgi.py` runs the real server."""

import os
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.system import uwsgi


def server(has_threads=0, loop=None, worker=1, mule=0, master=1, numproc=4):
    return SimpleNamespace(
        has_threads=has_threads,
        opt={},
        loop=loop,
        numproc=numproc,
        worker_id=lambda: worker,
        mule_id=lambda: mule,
        masterpid=lambda: os.getpid() if master == "self" else master,
    )


@pytest.mark.parametrize(
    ("module", "pauses", "forks"),
    [
        pytest.param(None, False, False, id="no uWSGI"),
        pytest.param(Mock(), False, False, id="a mock in the user's tests"),
        pytest.param(server(), True, False, id="a worker"),
        pytest.param(server(has_threads=1), False, False, id="threads without an option, as from 2.0.27"),
        pytest.param(server(loop=b"gevent"), False, False, id="a gevent worker"),
        pytest.param(server(loop=b"gevent", worker=0, master="self"), True, True, id="a gevent master"),
        pytest.param(server(worker=0, mule=1), False, False, id="a mule"),
        pytest.param(server(worker=0), True, False, id="a spooler"),
        pytest.param(server(worker=0, master=0), True, True, id="loading without a master"),
        pytest.param(server(worker=0, master=0, numproc=1), True, False, id="loading the only process"),
    ],
)
def test_threads_and_forks_are_read_from_the_servers_module(monkeypatch, module, pauses, forks):
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    assert (uwsgi.pauses_threads(), uwsgi.will_fork()) == (pauses, forks)
