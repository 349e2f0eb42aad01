"""Implements the commands that set up a node, run `polity agent`, or start a demo cluster."""
