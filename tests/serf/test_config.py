"""Serf's configuration, as polity reads it and as a real Serf does."""

import json
import os
import shutil
import subprocess
from contextlib import suppress

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.loopback import claim_network
from polity_cli.errors import SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.setup.keys import configured_keys
from tests.support.needs import demand

KEY = "cG9saXR5LCB0ZXN0ZWQuLg=="
NOWHERE = ""
"""No address, so no process is looked for."""
# Each case has files in Serf's working directory, and options that follow -config-dir=conf.
CASES = {
    "files": (
        {
            "conf/.hidden.json": {"tags": {"hidden": "1", "order": "hidden"}},
            "conf/B.json": {"Node_Name": "upper", "TAGS": {"order": "B", "Case": "kept", "emptied": "full"}},
            "conf/a.json": '\n {"tags": {"order": "a", "emptied": ""}, "node_name": ""} {"role": "rest"}',
            "conf/b.json": {"node_name": None, "tags": None, "event_handlers": None},
            "conf/c.json": "null",
            "conf/d.json/e.json": {"node_name": "below"},
            "conf/f.JSON": {"node_name": "suffix"},
            "conf/g.json": b'{"tags": {"latin": "\xe9"}, "event_handlers": ["user:a=true"]}',
            "conf/h.json": {"Event_Handlers": ["user:b=true"]},
        },
        [],
    ),
    "role": ({"conf/a.json": {"role": "web"}}, ["-node", "n1", "-tag", "role=db"]),
    "options": (
        {"conf/a.json": {"node_name": "file", "tags": {"a": "file"}, "event_handlers": ["user:a=true"]}},
        [
            *("-node=first", "-node=", "-rejoin", "--tag", "a=b=c", "-role", "-node=value"),
            *("-event-handler", "user:b=true", "stray", "-tag", "late=1"),
        ],
    ),
    "order": (
        {"conf/a.json": {"node_name": "a"}, "conf/b.json": {"node_name": "b"}, "more/c.json": {"role": "c"}},
        ["-config-file", "more/", "-config-dir", "more/../conf/a.json"],
    ),
    "relative paths": (
        {"conf/a.json": {"keyring_file": "ring"}, "ring": [KEY], "tags": {"rack": "7"}, "conf/tags": {}},
        ["-node=n1", "-tags-file", "tags"],
    ),
}


def write(folder, files):
    for name, content in files.items():
        text = content if isinstance(content, str | bytes) else json.dumps(content)
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode() if isinstance(text, str) else text)


@pytest.fixture
def agent(tmp_path):
    """The start of Serf's command, and its RPC address, on a loopback address of this test's own."""
    demand(None if shutil.which("serf") else "there is no `serf` here")
    network = claim_network(1)
    host, ports = network.address(1), network.ports
    rpc_addr = f"{host}:{ports.rpc}"
    yield (
        ["serf", "agent", f"-bind={host}:{ports.gossip}", f"-rpc-addr={rpc_addr}", "-config-dir=conf"],
        rpc_addr,
    )
    network.release()


@pytest.mark.serf
@pytest.mark.parametrize(("files", "options"), CASES.values(), ids=CASES)
def test_the_parsed_configuration_matches_a_running_serf(agent, tmp_path, files, options):
    command, rpc_addr = agent

    def stats():
        assert process.poll() is None
        with suppress(SerfUnreachable), SerfClient.connect(rpc_addr) as serf:
            return serf.stats()

    write(tmp_path, files)
    with subprocess.Popen([*command, *options], cwd=tmp_path) as process:
        try:
            real = wait_for(stats, 60, "Serf to start")
            config = read_serf_config(rpc_addr)
        finally:
            process.kill()
    assert (config.unreadable, config.uid) == ({}, os.geteuid())
    assert config.text("node_name") == real["agent"]["name"]
    assert config.tags() == real["tags"]
    assert [entry.partition("=")[0] for entry in config.entries("event_handlers")] == sorted(
        real["event_handlers"]
    )
    assert bool(configured_keys(config)) == (real["serf"]["encrypted"] == "true")


@pytest.mark.serf
@pytest.mark.parametrize(
    "text",
    ["", "[]", "\ufeff{}", '{"tags": {"a": 1}}', '{"tags": "a"}', '{"retry_join": "a"}', '{"node_name": 1}'],
)
def test_a_file_that_serf_rejects_is_reported_as_unreadable(agent, tmp_path, text):
    write(tmp_path, {"conf/a.json": text})
    done = subprocess.run(agent[0], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert "Error decoding" in done.stdout + done.stderr
    assert list(read_serf_config(NOWHERE, 0, str(tmp_path / "conf")).unreadable) == [
        f"{tmp_path}/conf/a.json"
    ]


def test_a_stopped_serf_has_the_working_directory_of_a_service(tmp_path):
    write(tmp_path, {"a.json": {"snapshot_path": "var/snapshot", "rpc_addr": ":7000"}})
    config = read_serf_config(NOWHERE, 0, str(tmp_path))
    assert (config.text("snapshot_path"), config.text("rpc_addr")) == ("/var/snapshot", "127.0.0.1:7000")


def test_serfs_input_is_not_taken_from_this_process():
    command = ["sh", "-c", "echo; read line", "agent", "-config-file=/dev/stdin"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        config = read_serf_config(NOWHERE, process.pid)
    assert config.unreadable == {"/dev/stdin": "only Serf can read this input"}


@pytest.mark.parametrize(("option", "is_set"), [("-replay", True), ("-replay=false", False)])
def test_the_replay_option_is_read(option, is_set):
    command = ["sh", "-c", "echo; read line", "agent", option]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert bool(read_serf_config(NOWHERE, process.pid).text("replay_on_join")) == is_set
