"""Implements the agent's asyncio server, which relays messages between local processes and other agents."""
