"""Servers on loopback that follow a script in the place of a Serf agent."""

import socket
import threading
from contextlib import contextmanager

import msgpack

from polity_cli.serf.client import SerfClient

LIMIT_S = 10.0
WITHOUT_BODY = ("members", "leave", "list-keys", "stats")

MEMBER = {
    "Name": "n1",
    "Addr": b"\x7f\0\0\1",
    "Port": 7946,
    "Tags": {"role": "db"},
    "Status": "alive",
    "ProtocolMin": 1,
    "ProtocolMax": 5,
    "ProtocolCur": 2,
    "DelegateMin": 2,
    "DelegateMax": 5,
    "DelegateCur": 4,
}
USER = {"Event": "user", "LTime": 3, "Name": "deploy", "Payload": b"v1", "Coalesce": True}
DONE = {"Type": "done", "From": "", "Payload": None}


class Peer:
    """The server's end of one connection."""

    def __init__(self, sock):
        self.sock = sock
        self._unpacker = msgpack.Unpacker(raw=False, unicode_errors="surrogateescape")

    def value(self):
        while True:
            try:
                return self._unpacker.unpack()
            except msgpack.OutOfData:
                data = self.sock.recv(65536)
                if not data:
                    raise EOFError from None
                self._unpacker.feed(data)

    def request(self):
        header = self.value()
        assert set(header) == {"Command", "Seq"}
        body = None if header["Command"] in WITHOUT_BODY else self.value()
        return header["Command"], header["Seq"], body

    def expect(self, command):
        asked, seq, body = self.request()
        assert asked == command
        return seq, body

    def send(self, *values):
        self.sock.sendall(b"".join(msgpack.packb(v, unicode_errors="surrogateescape") for v in values))

    def answer(self, seq, *bodies, error=""):
        self.send({"Seq": seq, "Error": error}, *bodies)

    def handshake(self):
        seq, body = self.expect("handshake")
        assert body == {"Version": 1}
        self.answer(seq)

    def until_closed(self):
        """Read until the client closes the connection."""
        while self.sock.recv(65536):
            pass


class Server:
    """Runs one script for each connection, in order. A failed assertion in a script fails the test."""

    def __init__(self, *scripts, handshakes):
        self._scripts = scripts
        self._handshakes = handshakes
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(LIMIT_S)
        self.failure = None
        self.addr = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        try:
            for script in self._scripts:
                sock, _ = self._listener.accept()
                with sock:
                    sock.settimeout(LIMIT_S)
                    peer = Peer(sock)
                    if self._handshakes:
                        peer.handshake()
                    script(peer)
        except EOFError, ConnectionError:
            pass  # the client may close the connection
        except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread
            self.failure = error

    def finish(self):
        self._thread.join(LIMIT_S)
        self._listener.close()
        assert not self._thread.is_alive(), "the scripted server has not ended"
        if self.failure is not None:
            raise self.failure


@contextmanager
def server(*scripts, handshakes=True):
    running = Server(*scripts, handshakes=handshakes)
    yield running.addr
    running.finish()


@contextmanager
def agent(script, **options):
    """A client that is connected to a server, which follows the script after the handshake."""
    with server(script) as addr, SerfClient.connect(addr, **{"timeout_s": LIMIT_S, **options}) as client:
        yield client
