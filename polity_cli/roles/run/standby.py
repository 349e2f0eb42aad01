"""Keeps the old import path of `polity_cli.library.standby` working."""

from polity_cli.library.standby import Held as Held
from polity_cli.library.standby import Standby as Standby
