"""Implements the `polity` command line, with one module per command and one package per subject."""

import sys

# Windows cannot even import the entry point. `main.py` handles the other systems.
if sys.platform == "win32":
    sys.stderr.write("polity: this command needs Linux\n  run Serf and polity in WSL or a virtual machine\n")
    sys.exit(8)
