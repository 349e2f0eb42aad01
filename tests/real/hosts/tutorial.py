"""Types the commands of the README and the tutorial into terminals on three hosts, as a new user would."""

import os
import re
import select
import subprocess
from functools import partial

from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import ROOT

_COMMAND = re.compile(r"^(db[\w,]+) [#$] (.+?)(?:  +# .*)?\n((?:(?!db[\w,]+ [#$] |```).*\n)*)", re.MULTILINE)
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_LIMIT_S = 90


class Terminal:
    """A command on a host, with a terminal for its input and output."""

    def __init__(self, host, command):
        self._text = ""
        self._fd, terminal = os.openpty()
        self.process = subprocess.Popen(
            [*host.command("--wdns=/"), "sh", "-c", f"exec {command}"],
            env={"PATH": _PATH, "TERM": "dumb"},
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            start_new_session=True,
        )
        self._terminal = terminal

    def close(self):
        self.process.kill()
        self.process.wait()
        os.close(self._fd)
        os.close(self._terminal)

    def text(self):
        while select.select([self._fd], [], [], 0)[0]:
            self._text += os.read(self._fd, 4096).decode().replace("\r\n", "\n")
        return self._text

    def finish(self, key):
        """Waits for the end, and pastes the key if the command asks for it."""
        wait_for(
            lambda: self.process.poll() is not None or "Paste" in self.text(),
            _LIMIT_S,
            "an answer",
            seen=self.text,
        )
        if self.process.poll() is None:
            os.write(self._fd, f"{key}\n".encode())
        self.process.wait(_LIMIT_S)


def steps(page, heading):
    """The host, the command and the lines that the page shows as its output."""
    section = (ROOT / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = [
        (host, command, shown.splitlines())
        for hosts, command, shown in _COMMAND.findall(section)
        for host in hosts.split(",")
    ]
    assert found, f"{page} has no commands under {heading}"
    return found


def without_time(text):
    return re.sub(r"since [\d: -]+", "since", text)


def type_in(site, commands):
    """Runs the commands one after the other. Each must print what its page shows."""
    key = ""
    for host, command, shown in commands:
        terminal = Terminal(site[host], command)
        try:
            terminal.finish(key)
            text = terminal.text()
        finally:
            terminal.close()
        assert terminal.process.returncode in (0, 3) if shown else terminal.process.returncode == 0, text
        assert [line for line in shown if without_time(line) not in without_time(text).splitlines()] == [], (
            text
        )
        assert not key or key not in text, "the pasted key stays hidden"
        if found := re.search(r"paste this key:\n  (\S+)", text):
            key = found[1]


def follow_tutorial(site):
    """The steps after the set-up."""
    page, (db1, db2, db3) = "docs/getting-started/tutorial.md", site.hosts
    type_in(site, steps(page, "2. Elect a leader"))
    type_in(site, [*steps(page, "3. Add a job"), *steps(page, "4. Keep a service running")])
    assert [host.property("clock", "ActiveState") for host in (db1, db2)] == ["active", "inactive"]
    site.pull_plug(db1)
    wait_for(lambda: db2.property("clock", "ActiveState") == "active", _LIMIT_S, "a take-over", seen=db2.log)
    type_in(site, steps(page, "5. Pull the plug"))
    site.plug_in(db1)
    status = partial(db3.run, "polity status --strict")
    wait_for(lambda: not status().returncode, _LIMIT_S, "db1's return", seen=lambda: status().stdout)
    assert db3.do("polity who -q clock") == "db2\n"
    type_in(site, [*steps(page, "6. Move the service for maintenance"), *steps(page, "7. Clean up")])
    db3.do("polity status --strict")
