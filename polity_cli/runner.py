"""Lets a `polity run` of an earlier version continue if polity is upgraded while it waits for its role.

Such a process imports this module when it has won the role. Its other modules do not fit the new ones, so it
starts again from its command line, and the new version takes the role over.
"""

import os
import signal
import sys

# In the earlier version `polity_cli.run` was a module. Now it is a package, which has a path.
if "polity_cli.run" in sys.modules and not hasattr(sys.modules["polity_cli.run"], "__path__"):
    signal.setitimer(signal.ITIMER_REAL, 0)
    os.execv(sys.executable, sys.orig_argv)
