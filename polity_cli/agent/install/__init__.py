"""Implements `polity agent --install` and `--uninstall`. Start with `installer.py`."""
