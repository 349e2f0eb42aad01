"""Kills a process group as soon as the process that started it ends."""

import errno
import fcntl
import os
import signal
import socket
import struct


class ParentDeathSignal:
    """Has the kernel send KILL to a process group when the process that made this object ends in any way.

    prctl(PR_SET_PDEATHSIG) does that for a single process. For a group this uses a socket pair: the group
    owns one end and is signalled when the other end closes. F_SETSIG, see fcntl(2), chooses KILL as that
    signal.

    The parent holds the end whose closing triggers the signal. The group's end exists only inside an unread
    message that is queued at the parent's end, so programs that close all inherited descriptors cannot close
    it.
    """

    def __init__(self) -> None:
        self._group_end: socket.socket | None = None
        try:
            self._parent_end, self._group_end = socket.socketpair()
        except OSError as error:
            # systemd's RestrictAddressFamilies= can forbid these sockets. Then systemd itself has to kill
            # the remaining processes of the service.
            if error.errno not in (errno.EAFNOSUPPORT, errno.EPERM, errno.EACCES):
                raise
        else:
            descriptor = struct.pack("i", self._group_end.fileno())
            self._group_end.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptor)])

    def arm(self) -> None:
        """Make the calling child the one to kill, together with its group if it leads one.

        A group that it merely belongs to may contain the user's shell.
        """
        if self._group_end is not None:
            pid = os.getpid()
            fcntl.fcntl(self._group_end, fcntl.F_SETOWN, -pid if os.getpgrp() == pid else pid)
            fcntl.fcntl(self._group_end, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(self._group_end, fcntl.F_SETFL, os.O_ASYNC)

    def disarm(self) -> None:
        """Spare the group. Reading the message without accepting its descriptor closes the group's end."""
        if self._group_end is not None:
            self._parent_end.recv(1)

    def close_parents_copy(self) -> None:
        """Close the parent's copy of the group's end after the fork, so that only the message holds it."""
        if self._group_end is not None:
            self._group_end.close()
