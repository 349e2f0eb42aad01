"""The hook as Serf starts it, on a node with a state directory of its own."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.messages import Register
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.system.log import logger

NODE = "n1"


@dataclass(frozen=True, slots=True)
class Result:
    """What Serf gets from the hook."""

    code: int
    out: bytes
    err: bytes


@dataclass(frozen=True, slots=True)
class HookNode:
    """A node's state directory, and the hook as Serf starts it there."""

    state_dir: Path
    log: Path

    @property
    def ledger_file(self) -> Path:
        return Path(ledger_path(str(self.state_dir), "polity", NODE))

    def env(self, **changes: str | None) -> dict[str, str]:
        inherited = {key: os.environ[key] for key in ("PATH", "HOME", "LANG") if key in os.environ}
        env: dict[str, str | None] = {
            **inherited,
            "SERF_EVENT": "query",
            "SERF_QUERY_NAME": "polity",
            "SERF_QUERY_LTIME": "7",
            "SERF_SELF_NAME": NODE,
            "SERF_TAG_POLITY": "voter",
            "POLITY_STATE_DIR": str(self.state_dir),
            "POLITY_NAMESPACE": "polity",
            "POLITY_CONFIG": os.devnull,
            "POLITY_HOOK_LOG": str(self.log),
            "POLITY_TEND": "0",
            **changes,
        }
        return {key: value for key, value in env.items() if value is not None}

    @contextmanager
    def start(self, payload: bytes, **changes: str | None) -> Iterator[subprocess.Popen[bytes]]:
        """Start the hook with this payload on stdin, and the newline that Serf adds; kill it at the end."""
        reading, writing = os.pipe()
        os.write(writing, payload if payload.endswith(b"\n") else payload + b"\n")
        os.close(writing)
        try:
            hook = subprocess.Popen(
                [sys.executable, "-m", "polity_cli.hook"],
                stdin=reading,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=self.env(**changes),
            )
        finally:
            os.close(reading)
        with hook:
            try:
                yield hook
            finally:
                hook.kill()

    def run(self, payload: bytes, **changes: str | None) -> Result:
        with self.start(payload, **changes) as hook:
            out, err = hook.communicate(timeout=60)
        return Result(hook.returncode, out, err)

    def ask(self, query: m.Query) -> m.Reply:
        result = self.run(codec.encode(query))
        assert (result.code, result.err) == (0, b""), self.log_text()
        return codec.decode_reply(result.out)

    def log_text(self) -> str:
        return self.log.read_text() if self.log.exists() else ""

    def ledger(self) -> Ledger:
        return Ledger.open(str(self.ledger_file), NODE)

    def register(self, role: str = "leader") -> Register:
        with closing(self.ledger()) as ledger:
            assert ledger.check() == []
            return ledger.register(role)


@pytest.fixture
def node(tmp_path: Path) -> HookNode:
    """A state directory without a ledger yet."""
    return HookNode(tmp_path / "state", tmp_path / "hook.log")


@pytest.fixture
def restored_logger():
    """Undo what `log_as_hook` does to polity's logger."""
    handlers, propagate, level = logger.handlers, logger.propagate, logger.level
    yield
    logger.handlers, logger.propagate = handlers, propagate
    logger.setLevel(level)
