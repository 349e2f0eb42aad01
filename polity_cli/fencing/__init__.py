"""`polity guard`: a resource refuses terms lower than the highest it has seen."""
