"""Holds what the runner and its watchdog know about their proxy (`proxy.py`)."""

import os
import signal


class ProxyLink:
    """The runner's connection to its proxy. `pid` is None if there is no proxy."""

    def __init__(self) -> None:
        self.pid: int | None = None
        self.senders = memoryview(b"")
        """By signal number, who sent the signal that was relayed last. The proxy shares this memory."""

    @property
    def started_pid(self) -> int:
        """The process that the user started: the proxy, or else this one."""
        return self.pid or os.getpid()

    def sender_of(self, received: signal.struct_siginfo) -> int:
        """Return the process that sent a signal, even if the proxy has relayed it."""
        return self.senders[received.si_signo] if received.si_pid == self.pid else received.si_pid

    def resume(self) -> None:
        """Continue the proxy if it is suspended, so that the shell learns when the run is over."""
        if self.pid:
            os.kill(self.pid, signal.SIGCONT)


proxy = ProxyLink()
