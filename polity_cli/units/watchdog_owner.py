"""Starts the watchdog's owner for a `polity-watchdog.service` that names this module.

Nodes have such units on disk, and can boot before anything rewrites them, so this file must not move.
"""

from polity_cli.services.units.watchdog_owner import serve

if __name__ == "__main__":
    serve()
