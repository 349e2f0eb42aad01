"""A trial of groups and fences on emulated machines, each with its own kernel and watchdog."""
