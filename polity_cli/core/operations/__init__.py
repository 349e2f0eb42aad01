"""The operations that are built on a session: drains, seats, queues, reports and the bootstrap.

Each function takes a `Session` (`client/session.py`), and may use the parts that it is made of. Higher layers
may not.
"""
