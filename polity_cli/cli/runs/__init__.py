"""Implements `polity run`, and `polity slots`, which lists past scheduled runs."""
