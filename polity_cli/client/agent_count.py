"""Describes the wait for a new cluster's agents.

A waiting election of 0.8.0 imports `membership/founding.py` late, and has its own `starting_agents.py`.
"""


def agents_so_far(count: int, needed: int) -> str:
    """Describe the wait for the voters of a new cluster, for `waiting_for`."""
    if count >= needed:
        return "the other nodes' agents"
    return f"agents: {count} of {needed} (`polity agent --vote`)"
