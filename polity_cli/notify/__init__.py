"""Notifications: one message when a problem of `status/` begins or ends, and one after a take-over.

`service.py` is the agent's thread. It gets a snapshot from `status_reader.py`, and has `notifier.py` decide
whether this voter sends. `tracker.py` turns snapshots into the incidents of `journal.py`, `message.py` words
them, and `channel.py` delivers the message.
"""
