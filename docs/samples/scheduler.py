"""Runs APScheduler 3 on one node at a time. Run it on all nodes; SIGTERM releases the role."""

import signal

from apscheduler.schedulers.background import BackgroundScheduler

from polity_cli import Polity

LONGEST_JOB_S = 60
"""How long running jobs get to finish if the role moves. It also delays the failover if a node dies."""


def send_invoices(term):
    """Your job. Pass the term as a fencing token when you write data."""
    print("sending invoices in term", term, flush=True)


def add_jobs(scheduler, held):
    """Use cron triggers, because an interval would start again with each new scheduler."""
    scheduler.add_job(send_invoices, "cron", hour=3, args=[held.term], misfire_grace_time=60)


def schedule(held):
    # Make a new scheduler each time. A resumed one would repeat jobs that other nodes have run.
    scheduler = BackgroundScheduler(timezone="UTC")
    add_jobs(scheduler, held)
    scheduler.start()
    try:
        held.wait()
    finally:
        scheduler.shutdown()  # Unlike `pause`, this waits for running jobs.


def main():
    # If a job takes too long, the kernel kills this process before the next holder starts.
    standby = Polity().standby("scheduler", schedule, kill=True, kill_grace_s=LONGEST_JOB_S)
    signal.signal(signal.SIGTERM, lambda *_: standby.close(0))
    standby.wait()


if __name__ == "__main__":
    main()
