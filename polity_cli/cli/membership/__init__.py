"""The commands that decide who votes."""
