"""`polity job` and its commands."""
