"""The former name of `polity_cli.library.standby`."""

from polity_cli.library.standby import Held as Held
from polity_cli.library.standby import Standby as Standby
