"""Implements scheduled jobs, which run on one node of the cluster each time.

Start with `definitions/definition.py` for what a job is, and `schedulers/scheduler.py` for what starts it.
The modules in this directory check a new job, and list the existing ones.
"""
