"""Lets a waiting `polity run` from an older version continue after an upgrade.

Such a process imports this module once it has won the role. The modules that it has already loaded are
incompatible with the new ones, so it re-executes its command line, and the new version takes over the role.
"""

import os
import signal
import sys

# In the earlier version `polity_cli.run` was a module. Now it is a package, which has a path.
if "polity_cli.run" in sys.modules and not hasattr(sys.modules["polity_cli.run"], "__path__"):
    signal.setitimer(signal.ITIMER_REAL, 0)
    os.execv(sys.executable, sys.orig_argv)
