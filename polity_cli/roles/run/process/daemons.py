"""Tells the daemons that a command has left behind from its unfinished processes.

A *daemon* has left the command's session, as `gpg-agent` and ssh's ControlPersist master do. It waits for
future clients, so the command's result is complete without it.

A process that reads its input from a daemon, and writes back to one, counts as part of that daemon. ssh
starts its ProxyCommand or ProxyJump before the master detaches, so the proxy stays in the session for as
long as the master runs.

`su -c`, `runuser -c` and, on a terminal, `sudo` start a new session, so their background processes are
outside the command's session without being daemons. `with_su_sessions` recognizes them while such a
program runs, and `_unfinished_sessions` afterwards.
"""

import os
import stat
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.system import processes
from polity_cli.system.process_stat import has_name

_SU_PROGRAMS = (b"su", b"runuser", b"sudo")


class _PipeEnd(NamedTuple):
    inode: int
    is_for_writing: bool

    def opposite(self) -> _PipeEnd:
        return self._replace(is_for_writing=not self.is_for_writing)


def without_daemons(
    pids: Collection[int], sessions: Collection[int], trusts_hidden: bool = False
) -> list[int]:
    """Return the processes that are in one of the command's `sessions`, and serve no daemon.

    One that has just exited is included, because it may have started another. With `trusts_hidden`, a process
    in another session is a daemon if this user cannot see its streams.
    """
    session_of = {pid: processes.session_of(pid) for pid in pids}
    others = {pid: session for pid, session in session_of.items() if session and session not in sessions}
    own_sessions = {*sessions, *_unfinished_sessions(others, trusts_hidden), None}
    in_session = [pid for pid in pids if session_of[pid] in own_sessions]
    daemons = set(pids).difference(in_session)
    if not (in_session and daemons):
        return in_session
    ends_of_daemons = {*_pipe_ends(pid) for pid in daemons}
    proxies = [pid for pid in in_session if _is_proxy(pid, ends_of_daemons)]
    helpers = {*processes.family(proxy) for proxy in proxies}
    return [pid for pid in in_session if pid not in helpers]


def with_su_sessions(subreaper: int, sessions: Collection[int]) -> set[int]:
    """Return the command's `sessions`, and those that `su`, `runuser` or `sudo` has started from them.

    A session has the ID of its first process. Those that a daemon has started are left out.
    """
    own = set(sessions)
    for child in processes.children(subreaper):
        for pid in processes.family(child, lambda member: processes.session_of(member) in own):
            if any(has_name(pid, name) for name in _SU_PROGRAMS):
                # Only the latest child is its own. Others come from a shell that has executed it.
                own.update(list(processes.children(pid))[-1:])
    return own


def _unfinished_sessions(session_of: Mapping[int, int], trusts_hidden: bool) -> set[int]:
    """Return the sessions whose leader has exited, and left unfinished processes.

    A daemon leads its session. One that forks twice does not, but it detaches its standard streams. The
    streams do not matter if the leader is being killed, as by an interrupted `su`, which then exits at once.
    """
    killed = filter(processes.is_being_killed, set(session_of.values()))
    leaderless = {pid: session for pid, session in session_of.items() if session not in session_of}
    return {
        *killed,
        *(session for pid, session in leaderless.items() if _may_be_attached(pid, trusts_hidden)),
    }


def _may_be_attached(pid: int, trusts_hidden: bool) -> bool:
    """Return False if all standard streams of a process are known to be closed or /dev/null."""
    for fd in range(3):
        try:
            if os.readlink(f"/proc/{pid}/fd/{fd}") != os.devnull:
                return True
        except FileNotFoundError:
            continue
        except OSError:
            return not trusts_hidden
    return False


def _is_proxy(pid: int, ends_of_daemons: Collection[_PipeEnd]) -> bool:
    """Return whether a process has pipes from and to daemons. `ssh -W` moves its output away from stdout."""
    connected = [end for end in _pipe_ends(pid) if end.opposite() in ends_of_daemons]
    return _pipe_end(pid, "0") in connected and any(end.is_for_writing for end in connected)


def _pipe_ends(pid: int) -> list[_PipeEnd]:
    """Return the pipes that a process has open, as far as this user may see them."""
    with suppress(OSError):
        return [end for fd in os.listdir(f"/proc/{pid}/fd") if (end := _pipe_end(pid, fd))]
    return []


def _pipe_end(pid: int, fd: str) -> _PipeEnd | None:
    # Following the link could block on a hung file system. Its own mode shows how the file was opened.
    link = f"/proc/{pid}/fd/{fd}"
    with suppress(OSError):
        kind, _, inode = os.readlink(link).partition(":")
        if kind == "pipe":
            return _PipeEnd(int(inode.strip("[]")), bool(os.lstat(link).st_mode & stat.S_IWUSR))
    return None
