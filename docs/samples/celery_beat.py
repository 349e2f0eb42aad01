"""Run this on all nodes instead of `celery beat`. One node sends the tasks, until it receives SIGTERM."""

import signal
from contextlib import closing

from celery.beat import Scheduler
from tasks import app  # your Celery application

from polity_cli import Polity


def beat(held):
    # Keep the schedule in memory. With a schedule file on each node, a failover would repeat old tasks.
    with closing(Scheduler(app)) as scheduler:
        while held.wait(scheduler.tick()):
            pass


app.loader.import_default_modules()
app.finalize()
standby = Polity().standby("beat", beat, lease_s=10)
signal.signal(signal.SIGTERM, lambda *_: standby.close(0))
standby.wait()
