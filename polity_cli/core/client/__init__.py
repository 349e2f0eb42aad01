"""Forms a session, through which a process sends requests to the voters. `operations/` builds on it.

A process has one `Client` (`client.py`), and borrows a `Session` (`session.py`) from it for each task.
"""
