"""The log of the hook and of its failover process: a file, or syslog."""

import os
import syslog
import time


def log(text: str, *, is_error: bool = True) -> None:
    """Write to the file that POLITY_HOOK_LOG names, or to syslog without it; never raises.

    The file is opened for each line, so that it can be rotated.
    """
    try:
        path = os.environ.get("POLITY_HOOK_LOG")
        if path:
            with open(path, "a", encoding="utf-8", errors="replace") as file:
                file.write(f"{time.strftime('%Y-%m-%dT%H:%M:%S%z')} polity-hook: {text}\n")
        else:
            syslog.openlog("polity-hook", 0, syslog.LOG_DAEMON)
            syslog.syslog(syslog.LOG_ERR if is_error else syslog.LOG_NOTICE, text)
    except Exception:  # noqa: BLE001 - there is nowhere left to report it
        pass
