"""Loads and validates settings from options, environment variables and the configuration file."""
