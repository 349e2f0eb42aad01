"""`scripts/bench idle-agent`: the CPU time of idle agents, beside those of the latest release.

Both versions run at the same time, each in a cluster with the README's setup.
"""

import base64
import os
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.bench.autoscaling import group
from tests.bench.nodes import VOTERS, processor_s
from tests.real.cluster.autoscaling import OPTIONS, voters_of
from tests.support.releases import LATEST, exported

_SIZE = VOTERS + 2
_SETTLE_S = 15


def measure_idle_agents(report, seconds):
    key = base64.b64encode(os.urandom(32)).decode()
    for name, config in (("unencrypted", {}), ("encrypted", {"encrypt_key": key})):
        with TemporaryDirectory() as folder:
            env = OPTIONS["env"] | {"PYTHONPATH": str(exported(LATEST, Path(folder))), "PYTHONSAFEPATH": "1"}
            with (
                group(_SIZE, serf_config=config) as (new, _),
                group(_SIZE, serf_config=config, env=env) as (old, _),
            ):
                time.sleep(_SETTLE_S)
                _compare(report, name, new.nodes, old.nodes, seconds)


def _compare(report, name, new, old, seconds):
    before_s = {pid: processor_s(pid) for node in new + old for pid in (node.voter_pid, node.serf_pid)}
    time.sleep(seconds)
    percent = {pid: 100 * (processor_s(pid) - used_s) / seconds for pid, used_s in before_s.items()}
    for kind, votes in (("voter", True), ("spare", False)):
        sides = [[node for node in side if (node.name in voters_of(node)) == votes] for side in (new, old)]
        agent, old_agent = (sum(percent[node.voter_pid] for node in side) / len(side) for side in sides)
        serf, old_serf = (sum(percent[node.serf_pid] for node in side) / len(side) for side in sides)
        detail = (
            f"% of a core: {agent:.3f} to {old_agent:.3f}; their Serf agents {serf:.3f} to {old_serf:.3f}"
        )
        report.at_most(f"idle {kind}, {name}: CPU time, to the release", agent / old_agent, 1.1, "x", detail)
