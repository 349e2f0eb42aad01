"""Runs a job's command as cron would, and captures its output."""
