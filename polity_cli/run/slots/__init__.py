"""Slots: the times of a cron line, and what became of their commands."""
