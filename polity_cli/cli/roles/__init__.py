"""Implements the commands that read or change a role, or list all roles."""
