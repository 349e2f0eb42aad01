"""Implements slots: computes the scheduled times of a job, and tracks the result and retries of each."""
