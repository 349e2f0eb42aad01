"""Provides a client for Serf's RPC protocol, which can be used without the rest of polity."""
