import os
import socket

import pytest


@pytest.fixture(autouse=True)
def own_environment(monkeypatch, tmp_path):
    """A `Polity` without arguments finds neither the developer's settings nor the developer's Serf."""
    for name in [name for name in os.environ if name.startswith(("SERF_", "POLITY_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("POLITY_CONFIG", os.devnull)
    monkeypatch.setenv("POLITY_STATE_DIR", str(tmp_path))
    with socket.socket() as reserved:  # bound, so that nothing else listens there
        reserved.bind(("127.0.0.1", 0))
        monkeypatch.setenv("SERF_RPC_ADDR", f"127.0.0.1:{reserved.getsockname()[1]}")
        yield
