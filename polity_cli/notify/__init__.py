"""Notifications: one message when a problem of `status/` begins or ends, and one after a take-over."""
