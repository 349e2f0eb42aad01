"""Defines the version number that the packages and `polity --version` use."""

__version__ = "0.15.0"
