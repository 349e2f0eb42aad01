"""Implements planned maintenance: drains, transfers, rebalancing, pauses and pins."""
