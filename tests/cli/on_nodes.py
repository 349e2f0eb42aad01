"""Commands on the nodes of a cluster, with checks of their exit code and streams."""

import json
from typing import Any

from polity_cli.devcluster import DevCluster, DevNode
from tests.support.forked_commands import run_on
from tests.support.shapes import mismatches


def ask(node: DevNode, *words: str, code: int) -> dict[str, Any]:
    """Runs `polity WORDS --json`; checks exit code, streams and keys, and returns the object."""
    done = run_on(node, *words, "--json")
    assert done.returncode == code, done
    assert done.stdout.count("\n") == 1, done
    answer = json.loads(done.stdout)
    assert isinstance(answer, dict)
    assert mismatches(answer) == [], done
    assert answer["command"] == words[0]
    assert answer.get("exit_code", 0) == code
    assert ("polity: " in done.stderr) == (code != 0), done
    return answer


def run(node: DevNode, *words: str, code: int) -> tuple[str, str]:
    """Runs `polity WORDS` and returns its stdout and stderr."""
    done = run_on(node, *words)
    assert done.returncode == code, done
    return done.stdout, done.stderr


def bootstrap_with_one_to_spare(cluster: DevCluster) -> DevCluster:
    """Bootstraps a cluster of three voters, of which one may fail, unless that has happened."""
    run(cluster["n1"], "found", "--expect", "3", "--min-votes", "2", code=0)
    return cluster
