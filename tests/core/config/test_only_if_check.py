"""The command `only_if`."""

from pathlib import Path

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.only_if import OnlyIfCheck
from polity_cli.devcluster import wait_for


def check(*argv: str, timeout_s: float = 20.0) -> OnlyIfCheck:
    return OnlyIfCheck(FailoverPolicy("the job", only_if=argv, only_if_timeout=timeout_s), "n1")


def problem_of(check: OnlyIfCheck) -> str | None:
    wait_for(lambda: check.poll() is not None, 20, "the command to end")
    return check.poll()


def test_the_exit_code_decides_whether_a_node_is_eligible(tmp_path: Path) -> None:
    assert problem_of(check("true")) == ""
    assert problem_of(check("/bin/sh", "-c", "exit 4")) == "only_if exited with status 4"
    assert problem_of(check("/none/such")) == "only_if cannot be started: No such file or directory"
    output = tmp_path / "output"
    assert problem_of(check("/bin/sh", "-c", f"echo $POLITY_ROLE of $POLITY_NODE >{output}")) == ""
    assert output.read_text() == "the job of n1\n"


@pytest.mark.slow
def test_a_hung_command_makes_the_node_ineligible_and_is_killed_with_its_children(tmp_path: Path) -> None:
    started = tmp_path / "started"
    hanging = check("/bin/sh", "-c", f"sleep 60 & echo $! >{started}; wait", timeout_s=3.0)
    wait_for(lambda: started.exists() and started.read_text().endswith("\n"), 30, "it to start")
    assert problem_of(hanging) == "only_if timed out after 3 s"
    stat = Path(f"/proc/{int(started.read_text())}/stat")
    wait_for(lambda: not stat.exists() or ") Z " in stat.read_text(), 10, "its child to end")


def test_a_failure_quotes_the_last_line_of_any_amount_of_output() -> None:
    chatty = "seq 50000; printf 'disk\\033 full\\n\\n' >&2; exit "
    assert problem_of(check("/bin/sh", "-c", f"{chatty}2")) == "only_if exited with status 2: disk  full"
    assert problem_of(check("/bin/sh", "-c", f"{chatty}0")) == ""
