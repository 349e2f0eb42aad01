"""Defines the wire formats of messages, voter lists and node reports."""
