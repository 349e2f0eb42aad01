"""A pause of half a minute for each process that takes part in `polity run`.

One cluster has five roles, and the holder of each role has another process paused at the same time.
"""

import time
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.clock import boottime_s
from tests.proofs.checkers.runs import Event
from tests.real.cluster.commands import OK, ask
from tests.real.cluster.heartbeats import wait_for_heartbeats
from tests.real.netns.cluster import NetCluster
from tests.real.netns.supervised_runs import TEND, SupervisedRuns

HOLDERS = {"machine": "n1", "runner": "n3", "watchdog": "n4", "serf": "n5", "agent": "n6"}
"""Which process is paused on which node. Each has a role of this name; n2 waits for most of these roles."""
GRACE_S, KILL_GRACE_S, RECALL_S = 6.0, 2.0, 10.0
BOUNDS = ("--check", "1", "--grace", f"{GRACE_S}", "--kill-grace", f"{KILL_GRACE_S}", "--no-take-over")
ASLEEP_S = 30.0
BUSY_S = 1.5
"""How long the judge excuses a command after its machine has woken up: less than the kill grace."""


@pytest.mark.release
@pytest.mark.alone
def test_the_command_of_a_paused_node_never_overlaps_with_another(networks: None, tmp_path: Path) -> None:
    nodes_of = {role: (name,) if role == "watchdog" else (name, "n2") for role, name in HOLDERS.items()}
    # Three of seven voters are paused, so the others are just a quorum.
    with NetCluster(7, env=TEND) as cluster, SupervisedRuns(cluster, tmp_path, nodes_of, BOUNDS) as runs:
        assert cluster["n1"].polity("found", "--expect", "7", "--wait").returncode == OK

        def heartbeats(role: str, name: str, kind: str = "beat") -> list[Event]:
            return [e for e in runs.events() if (e.role, e.node, e.kind) == (role, name, kind)]

        runs.restart(*HOLDERS.values())
        wait_for(lambda: all(heartbeats(*item) for item in HOLDERS.items()), 60, "all roles to be run")
        runs.restart("n2")
        wait_for_heartbeats(cluster.nodes, *HOLDERS)
        (watchdog,) = runs.pids("n4", "watchdog")
        runs.pause("n4", "watchdog")
        runs.pause("n3", "runner")
        runs.pause_machine("n1")
        cluster["n5"].pause_serf()
        cluster["n6"].pause_voter()
        asleep_s = boottime_s()
        assert ask(cluster["n2"], "recall", "watchdog").code == OK
        try:
            time.sleep(RECALL_S)
            for role in ("machine", "serf"):
                assert ask(cluster["n2"], "recall", role).code == OK
            for role in ("machine", "serf"):
                wait_for(lambda role=role: heartbeats(role, "n2"), ASLEEP_S, f"n2 to take over {role}")
            assert not heartbeats("runner", "n2"), (
                "its node and the process that gives the role back are there"
            )
            time.sleep(max(0.0, asleep_s + ASLEEP_S - boottime_s()))

            # Resume in the worst order: first the command, which does not know that it must end.
            runs.resume("n1", wake=("command",))
            wait_for(lambda: heartbeats("machine", "n1", "refused"), 20, "the guard to refuse the old holder")
            runs.resume("n1", wake=("watchdog",))
            woken_s = boottime_s()
            wait_for(lambda: not runs.pids("n1", "command"), 10, "the command to be ended")
            runs.resume("n1", wake=("runner",))
            runs.resume("n3")
            cluster["n5"].resume()
            cluster["n6"].resume()
            wait_for(lambda: heartbeats("runner", "n2"), 30, "the runner to give back what it held")
        except BaseException:
            print(runs.evidence())
            raise

        successor_s = heartbeats("machine", "n2")[0].at  # of a role with the same lease
        assert heartbeats("runner", "n3")[-1].at < successor_s, "the watchdog needs no runner"
        # The polity agent carries the renewals, until the role is recalled.
        assert asleep_s + RECALL_S < heartbeats("serf", "n5")[-1].at < heartbeats("serf", "n2")[0].at
        assert heartbeats("watchdog", "n4")[-1].at < successor_s, "the runner needs no watchdog"
        assert not Path(f"/proc/{watchdog}").exists(), (
            "the watchdog must be killed with the command that it did not end"
        )
        assert len({e.run for e in runs.events() if e.role == "agent"}) == 1, "it must have run all the time"
        assert heartbeats("agent", "n6")[-1].at > woken_s
        # The command ran until the test resumed its watchdog, but could not write to the guarded resource.
        asleep = [pause.ended for pause in runs.pauses]
        verdict = runs.evaluate(instant_s=woken_s + BUSY_S - min(asleep))
        assert (verdict.excused, verdict.refused >= 1) == (1, True), verdict
