"""Shows what the cluster is doing and what is wrong: node reports, the status, notifications and HTTP.

This tier builds on `roles/` and `core/`. Mutual exclusion never depends on it. Start with `view/view.py` for
the snapshot of the cluster, and `status/survey.py` for what `polity status` makes of it.
"""
