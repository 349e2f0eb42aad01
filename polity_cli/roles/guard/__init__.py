"""Implements fencing tokens for `polity guard`, which refuses any term below the highest one seen."""
