"""Closing the NFS server's sockets, with the real `ss` in a network namespace."""

import socket
from contextlib import closing

import pytest

from polity_cli.devcluster.children import Children
from polity_cli.errors import Unfit
from polity_cli.services.units.storage.mirror import nfs
from tests.real.netns.namespace import Namespace, obstacle
from tests.support.needs import demand


@pytest.fixture
def _own_network():
    demand(obstacle())
    with closing(Children()) as children:
        network = Namespace(children)
        network.ip("link set lo up")
        with network.inside():
            yield


@pytest.mark.usefixtures("_own_network")
def test_closing_the_nfs_sockets_aborts_connections_and_refuses_new_ones():
    with (
        socket.create_server(("127.0.0.1", 2049)) as listener,
        socket.create_server(("127.0.0.1", 2050)) as other,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as connection,
    ):
        nfs.close_sockets()
        with pytest.raises(ConnectionAbortedError):
            connection.send(b"written")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", 2049))
        socket.create_connection(other.getsockname()).close()


def test_sockets_that_stay_open_block_the_stop(monkeypatch):
    monkeypatch.setattr(nfs, "_list_sockets", lambda *_: "ESTAB 0 0 10.0.0.1:2049 10.0.0.9:700")
    with pytest.raises(Unfit, match="still has sockets"):
        nfs.close_sockets()
