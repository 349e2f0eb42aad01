"""Lets a process without access to the state directory use run files through the agent.

The agent passes an open file descriptor, which the process locks itself. The lock therefore does not depend
on any connection. It lasts exactly as long as the process keeps it, even if the agent restarts.
"""

import socket
from contextlib import suppress

from polity_cli.core.transport.access import CALL, AgentAddress
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.frames import frame

OPEN_RUN_FILE, SAVE_END = "open run file", "save end"
DONE = b"+"
_TIMEOUT_S = 2.0


class RunFiles:
    """The run files in the agent's state directory."""

    def __init__(self, agent: AgentAddress) -> None:
        self._agent = agent

    @property
    def has_agent(self) -> bool:
        """Whether `borrow` has found that the node has an agent, running or not."""
        return self._agent.is_known

    def borrow(self, role: str) -> int | None:
        """Return an unlocked descriptor of the role's file, or None."""
        return next(iter(_call(self._agent, [OPEN_RUN_FILE, role])), None)


def report_end(agent: AgentAddress, role: str, term: int, cluster_id: bytes) -> None:
    """Ask the agent to call `Ledger.save_end`. If that fails, the next holder waits out the lease."""
    _call(agent, [SAVE_END, role, term, cluster_id])


def _call(agent: AgentAddress, request: list[object]) -> list[int]:
    """Wait until the agent has handled a request, and return the descriptors in its answer."""
    fds: list[int] = []
    with suppress(OSError):
        sock, handshake = agent.connect_shared(CALL)
        with sock:
            sock.settimeout(_TIMEOUT_S)
            handshake.finish(sock)
            sock.sendall(frame(0, pack(request)))
            # Not `socket.recv_fds`, which drops the flag: a program that inherits the file would keep the
            # lock.
            _, control, _, _ = sock.recvmsg(len(DONE), socket.CMSG_LEN(4), socket.MSG_CMSG_CLOEXEC)
            fds = [fd for _, _, data in control for fd in memoryview(data).cast("i")]
    return fds
