"""Runs a scheduler in one of all gunicorn workers on all nodes."""

import threading

from polity_cli import Polity, PolityError

workers = 4
stopping = threading.Event()


def run_due_jobs(worker, term):
    """Your scheduler. Keep each call short, and give the term to whatever it writes to."""
    worker.log.info("scheduling in term %d", term)


def schedule(worker):
    while not stopping.is_set():
        try:
            # Connect in this thread, so that the worker serves requests while Serf is down.
            with Polity.connect(vote=False) as worker.polity:
                if stopping.is_set():
                    return
                with worker.polity.hold("scheduler", lease_s=10) as held:
                    while held.wait(1):
                        run_due_jobs(worker, held.term)
        except PolityError as error:  # a lost role too
            worker.log.info("not scheduling: %s", error)
        except Exception:
            worker.log.exception("the scheduler has failed")
        stopping.wait(1)


def post_worker_init(worker):
    """Start after the fork, also with --preload: a child inherits neither threads nor roles."""
    worker.scheduler = threading.Thread(target=schedule, args=(worker,), daemon=True)
    worker.scheduler.start()


def worker_exit(server, worker):
    """Give the role back, or leave the queue, so that the next worker need not wait."""
    if hasattr(worker, "scheduler"):  # gunicorn may call this in the master too
        stopping.set()
        if hasattr(worker, "polity"):
            worker.polity.close()
        worker.scheduler.join()
