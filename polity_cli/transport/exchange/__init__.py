"""The agent's asyncio server, which passes messages between processes and other agents."""
