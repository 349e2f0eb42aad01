"""Answers a drain or a pause of version 0.11.0, which asks the holder's agent whether it may stop a role.

That version asks only about a role that is neither a service nor a job, so the holder is always a lock.
"""

from polity_cli.core.transport.questions import Topic

LOCK_TOPICS = {"lock": Topic(lambda question: {"must_finish": True})}
