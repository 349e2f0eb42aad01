"""Keeps the results of a job's runs, and fetches them from other nodes."""
