"""`polity run`, and `polity slots`, which lists its past runs."""
