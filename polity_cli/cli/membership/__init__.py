"""Implements the commands that bootstrap a cluster, and show or change its voters."""
