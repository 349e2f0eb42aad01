"""Defines what a job is: its schedule, its command and its variables."""
