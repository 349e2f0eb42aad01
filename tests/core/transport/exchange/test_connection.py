"""What TCP does on the connections between agents when packets are lost."""

import ctypes
import os
import socket
import struct
from contextlib import ExitStack, closing, suppress

import pytest

from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange import connection, silence
from polity_cli.core.transport.exchange.path import read_tcp_info
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import TAG, FakeSerf, agents, answers
from tests.support.needs import demand

SO_ATTACH_FILTER, BPF_RET = 26, 6


def own_sockets(stack):
    """A copy of each of this process's connected TCP sockets."""
    for fd in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            if not os.readlink(f"/proc/self/fd/{fd}").startswith("socket:"):
                continue
            sock = stack.enter_context(socket.fromfd(int(fd), socket.AF_INET, socket.SOCK_STREAM))
            if sock.getsockopt(socket.SOL_SOCKET, socket.SO_DOMAIN) == socket.AF_INET and sock.getpeername():
                yield sock


def drop_all_packets_to(sock):
    keep_nothing = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, 0))
    program = struct.pack("HP", 1, ctypes.addressof(keep_nothing))
    try:
        sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
    except PermissionError:
        demand("this kernel lets only root filter a TCP socket")


def time_outs_and_doublings(sock):
    return struct.unpack("2xBxB", sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 5))


@pytest.fixture
def lose_answers(fast, tmp_path):
    """Lets n1 ask n2, and loses all that n2 sends. Returns the agent of n1, and both ends of its link."""
    serf = FakeSerf("n1", "n2")
    with ExitStack() as stack:

        def start():
            first, _ = stack.enter_context(agents(serf, tmp_path, "n1", "n2"))
            process = stack.enter_context(closing(AgentLink(str(tmp_path / "n1" / "socket"))))
            wait_for(lambda: answers(process, 1, process.ask(b"hello", ["n2"]))["n2"], 20, "the link")
            port = Endpoint.of(serf.tags_of["n2"][TAG]).port
            ends = {(sock.getsockname(), sock.getpeername()): sock for sock in own_sockets(stack)}
            here, there = next(end for end in ends if end[1][1] == port)
            drop_all_packets_to(ends[here, there])
            process.ask(b"hello", ["n2"])
            return first, (ends[here, there], ends[there, here])

        yield start


@pytest.mark.parametrize("is_old_kernel", [False, True])
def test_neither_end_doubles_its_wait_after_a_loss(lose_answers, monkeypatch, is_old_kernel):
    if is_old_kernel:
        monkeypatch.setattr(connection, "_TCP_RTO_MIN_US", 9999)
    _, ends = lose_answers()
    for sock in ends:
        wait_for(lambda sock=sock: time_outs_and_doublings(sock)[0] >= 2, 20, "TCP to resend twice")
        time_outs, doublings = time_outs_and_doublings(sock)
        assert doublings <= max(0, time_outs - 6), "Linux stays linear for six time-outs"


def test_both_ends_resend_sooner_than_by_default(lose_answers):
    _, ends = lose_answers()
    for sock in ends:
        with suppress(OSError):  # before Linux 6.15
            assert sock.getsockopt(socket.IPPROTO_TCP, 45) < 100_000


def test_a_voter_is_overdue_once_a_packet_is_lost(lose_answers, monkeypatch):
    monkeypatch.setattr(silence, "HUNG_S", 600)
    monkeypatch.setattr(connection, "_UNACKNOWLEDGED_MS", 60_000)
    first, (here, _) = lose_answers()
    wait_for(lambda: first._links["n2"].why_overdue() == "packets were lost", 20, "the voter to be overdue")
    info = read_tcp_info(here)
    assert (info.state, info.unacked, info.notsent_bytes) == (1, 1, 0)
    assert 0 < info.min_rtt_us < 1_000_000
