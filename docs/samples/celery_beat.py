"""Start this on all nodes in place of `celery beat`, and one node sends the tasks. TERM hands over."""

import signal
from contextlib import closing

from celery.beat import Scheduler
from tasks import app  # your Celery application

from polity_cli import Polity


def beat(held):
    # This scheduler counts from now. With beat's file on each node, a successor would repeat old tasks.
    with closing(Scheduler(app)) as scheduler:
        while held.wait(scheduler.tick()):
            pass


app.loader.import_default_modules()
app.finalize()
standby = Polity().standby("beat", beat, lease_s=10)
signal.signal(signal.SIGTERM, lambda *_: standby.close(0))
standby.wait()
