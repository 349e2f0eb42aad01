"""Defines the version number that the packages and `polity --version` use."""

__version__ = "0.9.0"
