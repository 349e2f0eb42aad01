"""`polity service` and its commands."""
