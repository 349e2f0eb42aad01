"""The former name of `polity_cli.library.hold`."""

from polity_cli.library.hold import Hold as Hold
