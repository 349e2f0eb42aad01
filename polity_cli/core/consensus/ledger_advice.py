"""The advice that all messages about an unusable ledger share."""

REPLACE_LEDGER = (
    "disable any cron line for `polity agent`, stop the agent (or Serf, if it uses polity-hook), and move "
    "the ledger away with its -wal and -shm files (`polity doctor` there shows the path). Start the program "
    "again, and restore the cron line"
)
"""The steps that give a node a new ledger. A voter refuses to start next to a leftover -wal file."""
