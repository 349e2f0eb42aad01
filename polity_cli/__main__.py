"""Runs the `polity` command for `python -m polity_cli`."""

from polity_cli.cli.start import main

main()
