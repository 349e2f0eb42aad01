"""Former place of `Options` and `Location`."""

from polity_cli.cli.options import Location as Location
from polity_cli.cli.options import Options as Options
