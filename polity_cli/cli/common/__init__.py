"""Provides what all commands share: options, the cluster connection, signal handling and output."""
