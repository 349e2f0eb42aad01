"""Runs inside each machine, and answers the trial on a second network card, which is never cut.

A request is a line of JSON: a script for root's shell, the path and size of a file that follows, or null
to ask what work is on the machine. That answer comes from the kernel, so it does not depend on what polity or
systemd believe.
"""

import json
import os
import socketserver
import subprocess
from pathlib import Path

PORT = 7000
FLOATING = "10.0.0.100"
WEB_PORT = 8080


def look() -> dict[str, object]:
    sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    present = {
        "disk": bool(set(os.listdir("/sys/fs/ext4")) - {"features", "vda"}),  # in any namespace
        "volume": any(Path("/sys/block/vdb/holders").iterdir()),
        "address": FLOATING in Path("/proc/net/fib_trie").read_text().split(),
        "container": any(row[1] == f"00000000:{WEB_PORT:04X}" for row in sockets),
    }
    return {
        "work": [name for name, is_present in present.items() if is_present],
        "sectors_written": int(Path("/sys/block/vdb/stat").read_text().split()[6]),
    }


def run(script: str) -> dict[str, object]:
    done = subprocess.run(["bash", "-ec", script], cwd="/root", capture_output=True, errors="replace")
    return {"code": done.returncode, "output": done.stdout + done.stderr}


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        answer: dict[str, object] = {}
        match json.loads(self.rfile.readline()):
            case None:
                answer = look()
            case [path, size]:
                Path("/root", path).write_bytes(self.rfile.read(size))
            case script:
                answer = run(script)
        self.wfile.write(json.dumps(answer).encode() + b"\n")


if __name__ == "__main__":
    socketserver.ThreadingTCPServer(("", PORT), Handler).serve_forever()
