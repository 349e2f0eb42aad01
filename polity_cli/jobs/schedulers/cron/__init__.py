"""Starts a user's jobs from that user's crontab."""
