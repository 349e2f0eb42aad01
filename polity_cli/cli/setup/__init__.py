"""The commands that set up a node, run its agent, or show a cluster as a demo."""
