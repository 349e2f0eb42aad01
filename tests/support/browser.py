"""Headless Chromium, driven by the DevTools protocol through a pipe."""

import base64
import fcntl
import json
import os
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from tests.support.needs import demand

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
_FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--remote-debugging-pipe",
)
_ANSWER_S = 60


class Browser:
    """One page. Use `with`, and a `folder` for the profile."""

    def __init__(self, folder: Path):
        demand(None if CHROMIUM else "Chromium is missing")
        theirs_in, self._out = os.pipe()
        self._in, theirs_out = os.pipe()
        ends = [fcntl.fcntl(end, fcntl.F_DUPFD, 10) for end in (theirs_in, theirs_out)]
        # Chromium starts as root only without its sandbox.
        flags = (*_FLAGS, *(["--no-sandbox"] if os.geteuid() == 0 else []), f"--user-data-dir={folder}")
        redirected = f'exec "$@" 3<&{ends[0]} 4>&{ends[1]}'
        self._log = folder.with_suffix(".log").open("wb")
        self._process = subprocess.Popen(
            ["bash", "-c", redirected, "-", CHROMIUM, *flags, "about:blank"],
            pass_fds=ends,
            stdout=self._log,
            stderr=self._log,
        )
        for end in (theirs_in, theirs_out, *ends):
            os.close(end)
        self._received = b""
        self._sent = 0
        self._session = None
        self.errors = []
        """What the page has complained about: exceptions, and what its policy has blocked."""

    def __enter__(self):
        targets = self.ask("Target.getTargets")["targetInfos"]
        target = next(one["targetId"] for one in targets if one["type"] == "page")
        self._session = self.ask("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.ask(f"{domain}.enable")
        return self

    def __exit__(self, *_):
        with suppress(OSError):
            self.ask("Browser.close", on_page=False)
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        for end in (self._in, self._out):
            os.close(end)
        self._log.close()

    def ask(self, method, *, on_page=True, **params):
        """Send a command, and return its result."""
        self._sent += 1
        message = {"id": self._sent, "method": method, "params": params}
        if on_page and self._session is not None:
            message["sessionId"] = self._session
        os.write(self._out, json.dumps(message).encode() + b"\0")
        while (answer := self._next()).get("id") != self._sent:
            if answer.get("method") == "Runtime.exceptionThrown":
                self.errors.append(answer["params"]["exceptionDetails"])
            elif answer.get("method") == "Log.entryAdded":
                self.errors.append(answer["params"]["entry"]["text"])
        assert "error" not in answer, answer
        return answer["result"]

    def _next(self):
        while b"\0" not in self._received:
            data = os.read(self._in, 1_000_000)
            if not data:
                raise OSError(f"Chromium has exited: {self._process.wait(5)}")
            self._received += data
        message, _, self._received = self._received.partition(b"\0")
        return json.loads(message)

    def open(self, url, **screen):
        self.emulate(**screen)
        self.ask("Page.navigate", url=url)
        self.wait_for("document.readyState == 'complete'")

    def emulate(self, *, width=1400, height=900, dark=False):
        self.ask(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 600,
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.ask("Emulation.setEmulatedMedia", features=[scheme])

    def run(self, script):
        """Return the value of a JavaScript expression."""
        result = self.ask("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def wait_for(self, script, timeout_s=_ANSWER_S):
        """Wait until an expression is true, and return its value."""
        deadline = time.monotonic() + timeout_s
        while not (value := self.run(script)):
            assert time.monotonic() < deadline, (script, self.run("document.body.innerText"))
            time.sleep(0.05)
        return value

    def screenshot(self, path, *, whole=False):
        found = self.ask("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        Path(path).write_bytes(base64.b64decode(found["data"]))
