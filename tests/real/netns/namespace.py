"""Network namespaces that need no cleaning up.

A namespace exists while a process is in it or a file refers to it. `ip netns` creates such files, and a
killed test run would leave them behind. Here a sleeping process keeps each namespace instead. It ends with
the tests, even if they are killed (see `polity_cli/devcluster/children.py`). When it and the agents in the
namespace are gone, the kernel removes the namespace with its addresses, links and packet filter. Test runs at
the same time do not disturb each other: each has its own 10.77.0.0/24.

This needs root, `ip` and `nft`; `obstacle` returns what is missing.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.errors import Unfit

_LIMIT_S = 10.0

# On Debian, `ip` and `nft` are in folders that only root's PATH has.
ENV = {**os.environ, "PATH": os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])}

_PROBE = """
table bridge probe {
 chain f {
  type filter hook forward priority 0; policy accept;
  iifname { "v1" } numgen random mod 100 < 20 drop
 }
}
"""


def obstacle() -> str | None:
    """The reason why this machine cannot run such tests, or None."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    for tool in ("serf", "ip", "nft", "nsenter", "unshare"):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            return f"there is no `{tool}` here; `scripts/setup --all` installs it"
    for step in (["ip", "link", "add", "br0", "type", "bridge"], ["nft", "-f", "-"]):
        done = subprocess.run(
            ["unshare", "--net", *step],
            env=ENV,
            input=_PROBE,
            capture_output=True,
            text=True,
            timeout=_LIMIT_S,
        )
        if done.returncode:
            return f"`{' '.join(step)}` is refused: {done.stderr.strip()}"
    return None


class Namespace:
    """A network namespace that exists until `children` is closed."""

    def __init__(self, children: Children) -> None:
        self._children = children
        self._holder = children.spawn(
            ["unshare", "--net", "sleep", "infinity"],
            env=ENV,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.pid = self._holder.pid
        self.path = f"/proc/{self.pid}/ns/net"
        wait_for(self._is_there, _LIMIT_S, "a network namespace")

    def close(self) -> None:
        """Lets the kernel remove the namespace once no other process is in it."""
        self._children.end(self._holder)

    def command(self, argv: Sequence[str]) -> list[str]:
        """`argv` with a prefix that runs it in this namespace, in the same process."""
        return ["nsenter", f"--net={self.path}", "--", *argv]

    def run(self, *argv: str, text: str = "") -> str:
        """Runs a short program in this namespace with `text` as its input; returns its output."""
        done = subprocess.run(
            self.command(argv), env=ENV, input=text, capture_output=True, text=True, timeout=_LIMIT_S
        )
        assert done.returncode == 0, f"{' '.join(argv)}: {done.stderr}\n{text}"
        return done.stdout

    def ip(self, *commands: str) -> None:
        """Runs these commands of `ip` in this namespace."""
        self.run("ip", "-batch", "-", text="\n".join(commands) + "\n")

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Moves the calling thread into this namespace. Sockets created meanwhile stay in it."""
        home = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        try:
            there = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.setns(there, os.CLONE_NEWNET)
            finally:
                os.close(there)
            try:
                yield
            finally:
                os.setns(home, os.CLONE_NEWNET)
        finally:
            os.close(home)

    def _is_there(self) -> bool:
        if not alive(self._holder):
            raise Unfit("a network namespace cannot be made")
        return os.stat(self.path).st_ino != os.stat("/proc/self/ns/net").st_ino
