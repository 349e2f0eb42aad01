"""`polity init` and `polity join`: make a machine a node."""
