"""The commands that read or change one role, or list all roles."""
