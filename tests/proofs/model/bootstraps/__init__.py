"""A model checker for concurrent and interrupted bootstraps."""
