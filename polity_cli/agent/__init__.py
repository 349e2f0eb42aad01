"""Implements `polity agent`, the daemon that runs on each node.

The agent answers the queries that the Serf agent receives, reconnects to missing voters, and keeps the voter
list in line with Serf membership. It also runs the features configured under [watch], [notify], [roles.NAME]
and [http].

Like the hook, the agent keeps its voting state in the ledger. It can therefore run alongside a hook, be
killed at any time, and survive any number of Serf restarts. While it is down, its voter simply does not
respond.

A reload replaces only the configurable components, so voting, heartbeats and connections are not interrupted.
If the node name changes, the agent shuts down cleanly and re-executes itself with the same process ID.
"""
