"""The version of polity. The packages and `polity --version` take it from here."""

__version__ = "0.4.0.dev0"
