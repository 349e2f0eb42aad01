"""Decides who holds a role: the consensus protocol, the voters, and the way from a command to them.

This tier imports nothing from the other three, so you can audit elections without reading those. Start with
`consensus/` for the rules, `voter/handler.py` for durable votes, and `election/steps.py` for one election
from beginning to end.
"""
