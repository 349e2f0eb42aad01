"""Groups of three voters whose agents replace an unable voter after seconds instead of minutes."""

import sys

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import OPTIONS, TIMEOUT_S

GRACE_S = 4
_PROGRAM = (
    f"import runpy, polity_cli.core.membership.policy as policy; policy.UNABLE_GRACE_S = {GRACE_S}; "
    "runpy.run_module('polity_cli', run_name='__main__')"
)
IMPATIENT_AGENT = (sys.executable, "-c", _PROGRAM, "agent", "--vote")


def impatient_options(folder):
    """Return the arguments for `DevCluster`."""
    config = folder / "polity.toml"
    config.write_text("[voters]\nmax_voters = 3")
    env = {"POLITY_TEND": "2", "POLITY_CONFIG": str(config)}
    return OPTIONS | {"agent_command": IMPATIENT_AGENT, "env": env}


def logs_of(nodes):
    return "".join(node.voter_log.read_text() for node in nodes)


def wait_for_log(nodes, text):
    wait_for(lambda: text in logs_of(nodes), TIMEOUT_S, f"the message {text!r}", seen=lambda: logs_of(nodes))


def query_count(node):
    with node.serf() as serf:
        return int(serf.stats()["serf"]["query_time"])
