"""Stops needrestart from restarting supervisors, jobs and the watchdog service after a package upgrade."""

from polity_cli.errors import Unfit
from polity_cli.system.log import logger
from polity_cli.system.unit_files import FileChanges, apply, read

PATH = "/etc/needrestart/conf.d/polity.conf"
_TEXT = """# Written by polity. A restart of these units stops their work, or resets the machine.
# `polity service reload` lets the supervisors take up new code and libraries instead.
$nrconf{override_rc}{qr(^polity-(service|job|watchdog))} = 0;
# needrestart would restart Serf together with the agent, and a holder needs one of the two.
$nrconf{override_rc}{qr(^serf[.]service)} = 0;
"""


def exempt_units() -> None:
    """Write the rule, even if needrestart is not installed yet. An existing file is left unchanged."""
    try:
        if not read(PATH):
            apply(FileChanges({PATH: _TEXT}, []))
    except Unfit as error:
        logger.warning(
            "cannot configure needrestart, so it may stop polity's services and jobs after a package "
            "upgrade: %s",
            error,
        )
