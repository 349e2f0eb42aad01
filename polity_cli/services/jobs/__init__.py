"""Implements scheduled jobs: the systemd timers that start them, their environment and their output."""
