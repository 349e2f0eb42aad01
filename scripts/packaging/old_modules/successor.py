"""Keeps the old name of `polity_cli.roles.failover.hook_process` working for processes that predate an
upgrade.

Such a process manages the roles of its node until the installed program changes. Then it imports `caretaker`
and `settings` to check that the new version works, and replaces itself by running this module.
"""

import sys

from polity_cli.roles.failover.hook_process import main

if __name__ == "__main__":
    sys.argv[3:] = ["upgrade"]  # the old process's event may be weeks old, so it must not be trusted
    main()
