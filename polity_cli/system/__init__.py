"""Wraps operating system facilities: files, locks, processes, signals, clocks and systemd."""
