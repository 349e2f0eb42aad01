"""Sends one notification when a problem begins, one when it ends, and one after a failover.

`service.py` is a thread in `polity agent`. It gets status snapshots from `status_reader.py`, and
`notifier.py` decides whether this voter is the sender. `tracker.py` turns the snapshots into incidents
(`journal.py`), `message.py` formats them, and `channel.py` delivers the message.
"""
