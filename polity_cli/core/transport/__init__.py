"""Carries messages between nodes, over direct TLS connections or through Serf queries.

`port.py` defines the interface. `direct.py` sends through `agent_link.py` to the local `polity agent`, whose
server is in `exchange/`, and falls back to `serf_queries.py`.
"""
