"""Implements the voter, which replies to requests and stores its promises and votes in a durable ledger."""
