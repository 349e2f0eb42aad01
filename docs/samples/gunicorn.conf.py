"""Runs a scheduler in exactly one gunicorn worker in the cluster. Every worker serves requests."""

from polity_cli import Polity


def run_due_jobs(term):
    """Your jobs. Keep each call short, and pass the term as a fencing token when you write data."""
    print("jobs run in term", term, flush=True)


def schedule(held):
    while held.wait(1):
        run_due_jobs(held.term)


def post_worker_init(worker):
    """This runs after the fork, also with --preload. The standby ends when the worker exits."""
    Polity().standby("scheduler", schedule, lease_s=10)
