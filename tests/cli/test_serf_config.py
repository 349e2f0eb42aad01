"""`polity serf-config`: the configuration that makes a node a voter."""

import json
import os
import subprocess
from pathlib import Path

from tests.support.commands import polity


def test_the_handler_is_a_command_that_serf_can_run(tmp_path: Path) -> None:
    place = tmp_path / "it's here"
    done = polity("serf-config", "--state-dir", str(place), "--namespace", "db")
    assert done.returncode == 0, done
    config = json.loads(done.stdout)
    assert config["tags"] == {"db": "voter"}
    events = [handler.split("=")[0] for handler in config["event_handlers"]]
    assert events == ["query:db", "user:db", "member-join,member-failed,member-leave,query:db/left"]
    command = config["event_handlers"][0].split("=", 1)[1]
    hook = command.split()[-1]
    assert os.path.isabs(hook)
    assert os.access(hook, os.X_OK)
    # Run it as Serf does, but with env(1) in place of the hook.
    shown = subprocess.run(
        ["/bin/sh", "-c", command.replace(hook, "env")], capture_output=True, text=True, check=True
    )
    assert f"POLITY_STATE_DIR={place}" in shown.stdout.splitlines()
    assert "POLITY_NAMESPACE=db" in shown.stdout.splitlines()


def test_the_state_directory_is_made_absolute() -> None:
    done = polity("serf-config", "--state-dir", "state")
    assert f"POLITY_STATE_DIR={Path.cwd() / 'state'} " in done.stdout


def test_the_handler_gets_the_address_and_the_file_of_the_token_but_not_the_token(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("secret\n")
    done = polity("serf-config", "--rpc-addr", "127.0.0.2:7373", "--rpc-auth-file", str(token))
    handler, *_ = json.loads(done.stdout)["event_handlers"]
    assert f"SERF_RPC_ADDR=127.0.0.2:7373 POLITY_RPC_AUTH_FILE={token} " in handler
    assert ("secret" in done.stdout, done.stderr) == (False, "")
    assert "SERF_RPC_ADDR" not in polity("serf-config", SERF_RPC_ADDR="").stdout
    done = polity("serf-config", SERF_RPC_AUTH="secret")
    assert "secret" not in done.stdout + done.stderr
    assert "SERF_RPC_AUTH is not part of this output" in done.stderr


def test_with_an_agent_only_the_tag_is_needed() -> None:
    done = polity("serf-config", "--agent")
    assert json.loads(done.stdout) == {"tags": {"polity": "voter"}}
    assert "open TCP port 7374 between the voters" in done.stderr


def test_configured_roles_need_a_handler_for_member_events(tmp_path: Path) -> None:
    config = tmp_path / "polity.toml"
    config.write_text("[roles.primary]\ncandidate = true\n")
    made = json.loads(polity("serf-config", "--state-dir", "/x", "--config", str(config)).stdout)
    query, user, members = made["event_handlers"]
    events, _, command = members.partition("=")
    assert events == "member-join,member-failed,member-leave,member-reap,query:polity/left"
    # Only the handler of events reads the tables, because there are many queries.
    assert command == user.partition("=")[2] == f"POLITY_CONFIG={config} {query.partition('=')[2]}"
    without = json.loads(polity("serf-config", "--state-dir", "/x").stdout)["event_handlers"][2]
    assert "=POLITY_CONFIG=/dev/null " in without
    for_agent = polity("serf-config", "--agent", "--config", str(config))
    assert json.loads(for_agent.stdout) == {"tags": {"polity": "voter"}}
