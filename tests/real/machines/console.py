"""Keeps a site between events and after failures, for the work on a trial.

Each connection sends Python, and gets its output. The machines are off until `runner.bootstrap()`.

    python -m tests.real.machines --keep /root/site &
    socat -t 3600 - /root/site <<<'runner.bootstrap(); runner.run("lvm/cut")'
    socat -t 3600 - /root/site <<<'print(db1.do("lsblk"))'
    socat -t 3600 - /root/site <<<'runner.push(); reload("trial", "events"); runner.run("lvm/cut")'
    socat -t 3600 - /root/site <<<'exit()'
"""

import contextlib
import functools
import importlib
import socket
import sys
import traceback
from pathlib import Path

from tests.real.machines.runner import Runner


def serve(path: Path, runner: Runner) -> None:
    names: dict[str, object] = {machine.name: machine for machine in runner.site.machines}
    names.update(runner=runner, site=runner.site, reload=functools.partial(_reload, runner))
    with socket.socket(socket.AF_UNIX) as listener, contextlib.suppress(SystemExit):
        listener.bind(str(path))
        try:
            path.chmod(0o600)
            listener.listen()
            while True:
                with contextlib.suppress(OSError), listener.accept()[0] as connection:
                    _execute(connection, names)
        finally:
            path.unlink()


def _execute(connection: socket.socket, names: dict[str, object]) -> None:
    with connection.makefile("rw") as stream, contextlib.redirect_stdout(stream):
        try:
            exec(stream.read(), names)
        except Exception, KeyboardInterrupt:  # noqa: BLE001 - the site outlasts any order
            traceback.print_exc(file=stream)


def _reload(runner: Runner, *modules: str) -> None:
    """Reads these modules again, in their order, and gives the running trial its new methods."""
    for name in (*modules, "catalogue"):
        importlib.reload(importlib.import_module(f"tests.real.machines.{name}"))
    if runner.trial is not None:
        old = type(runner.trial)
        runner.trial.__class__ = getattr(sys.modules[old.__module__], old.__name__)
