"""Stores a node's jobs, and has systemd or cron start them."""
