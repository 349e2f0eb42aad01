"""Validates the name of a node's zone, which is a group of nodes that can fail together."""

import re

from polity_cli.errors import BadInput

_MAX_LENGTH = 63
"""The limit of a Kubernetes label, from which the name is often taken."""


def check_zone(name: str) -> str:
    """Return `name`, or raise BadInput. An empty name means that the node is in no zone."""
    if name and (len(name) > _MAX_LENGTH or not re.fullmatch(r"[A-Za-z0-9_.:/-]+", name)):
        shown = name if len(name) <= _MAX_LENGTH else f"{name[:_MAX_LENGTH]}..."
        raise BadInput(
            f"{shown!r} is not a valid zone name",
            hint=f"use up to {_MAX_LENGTH} letters, digits and -_.:/ as in POLITY_ZONE=eu-west-1a",
        )
    return name
