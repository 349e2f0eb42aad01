"""Planned work on a cluster: draining a node, and pausing a role."""
