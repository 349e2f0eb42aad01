"""Implements the `polity` command line, with one module per command and one package per subject."""
