"""`polity agent` with a voter that needs extra time for each message, as on a slow processor.

Run this file instead of `python -m polity_cli`. It uses the release in PYTHONPATH, if that is set.
"""

import os
import sys
import threading
import time
from contextlib import suppress
from importlib import import_module
from pathlib import Path

SLOW_AGENT = sys.executable, "-P", __file__, "agent"
_FILE = "service-time"


def set_service_time(nodes, seconds):
    """Slow the voters of these nodes down from their next message on."""
    for node in nodes:
        new = node.state_dir / f"{_FILE}.new"
        new.write_text(str(seconds))
        new.replace(node.state_dir / _FILE)


def _main():
    handler = import_module("polity_cli.core.voter.handler")
    respond, processor = handler.respond, threading.Lock()
    setting = Path(os.environ["POLITY_STATE_DIR"], _FILE)

    def respond_slowly(*arguments):
        with processor, suppress(FileNotFoundError):
            time.sleep(float(setting.read_text()))
        return respond(*arguments)

    handler.respond = respond_slowly
    sys.argv[0] = "polity"
    import_module("polity_cli.cli.main").main()


if __name__ == "__main__":
    _main()
