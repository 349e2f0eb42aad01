"""`polity job`: timers of systemd that start a run for each slot, and the output of those runs."""
