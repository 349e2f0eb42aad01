"""Starts root's jobs with systemd timers."""
