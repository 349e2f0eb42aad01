"""Runs a scheduler in one of all gunicorn workers on all nodes. Every worker serves requests."""

from polity_cli import Polity


def run_due_jobs(term):
    """Your jobs. Keep each call short, and give the term to whatever it writes to."""
    print("jobs run in term", term, flush=True)


def schedule(held):
    while held.wait(1):
        run_due_jobs(held.term)


def post_worker_init(worker):
    """This runs after the fork, also with --preload. The standby ends when the worker exits."""
    Polity().standby("scheduler", schedule, lease_s=10)
